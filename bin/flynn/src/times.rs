//! Times as people type them, and as tables show them.

use chrono::{DateTime, TimeDelta, Utc};
use flynn_types::time::{GoTime, parse_past, parse_typed};

use crate::failure::Failure;
use crate::usage::Arguments;

pub(crate) fn utc(time: Option<GoTime>) -> String {
    time.and_then(|time| time.0).map_or_else(|| "never".to_owned(), |time| time.format("%FT%TZ").to_string())
}

/// Reads a date, a time, or a distance from now such as `30d`, which `shift` adds or subtracts.
pub(crate) fn parse_time(
    text: &str,
    shift: fn(DateTime<Utc>, TimeDelta) -> Option<DateTime<Utc>>,
) -> Result<DateTime<Utc>, Failure> {
    parse_typed(text, Utc::now(), shift).map_err(Failure::new)
}

/// Reads an option whose distance, such as `2h`, lies in the past.
pub(crate) fn past(arguments: &Arguments, option: &str) -> Result<Option<GoTime>, Failure> {
    let Some(text) = arguments.value(option) else { return Ok(None) };
    let time = parse_past(text, Utc::now()).map_err(|_| {
        Failure::new(format!(
            "{text:?} is no time: use one such as '10 minutes ago' or 2h, or 2030-06-30T14:05:00Z with its zone"
        ))
    })?;
    Ok(Some(time.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_person_types_a_date_or_a_distance() {
        let parse = |text| parse_time(text, DateTime::checked_add_signed).ok();

        assert_eq!(parse("2030-06-30"), parse("2030-06-30T02:00:00+02:00"));
        assert_eq!((parse("721h").unwrap() - Utc::now()).num_days(), 30);

        let now = Utc::now();
        let minutes_ago = |text| parse_past(text, now).ok().map(|time| (now - time).num_minutes());
        assert_eq!(["10 minutes ago", "1 day ago", "2 months ago"].map(minutes_ago), [Some(10), Some(1440), None]);
        for wrong in ["", "d", "30", "-1d", "4000000000y", "30.06.2030", "é"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
