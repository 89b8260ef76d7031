//! Times as people type them, and as tables show them.

use chrono::{DateTime, NaiveDate, NaiveTime, TimeDelta, Utc};
use flynn_types::time::GoTime;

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
    let units = [('s', 1), ('m', 60), ('h', 3600), ('d', 86_400), ('y', 365 * 86_400)];
    let relative = units.into_iter().find_map(|(unit, seconds)| {
        let count: u32 = text.strip_suffix(unit)?.parse().ok()?;
        shift(Utc::now(), TimeDelta::try_seconds(i64::from(count) * seconds)?)
    });
    let date = text.parse::<NaiveDate>().ok().map(|date| date.and_time(NaiveTime::MIN).and_utc());

    let time = relative.or(date).or_else(|| text.parse().ok());
    time.ok_or_else(|| {
        Failure::new(format!(
            "{text:?} is no time: use one such as 12h, 30d, 1y or 2030-06-30, or 2030-06-30T14:05:00Z with its zone"
        ))
    })
}

/// Turns `10 minutes ago` into `10m`, and leaves other texts as they are.
fn abbreviated(text: &str) -> String {
    match text.split_whitespace().collect::<Vec<_>>()[..] {
        [count, unit, "ago"] if ["second", "minute", "min", "hour", "day"].contains(&unit.trim_end_matches('s')) => {
            format!("{count}{unit:.1}")
        }
        _ => text.to_owned(),
    }
}

/// Reads an option whose distance, such as `2h`, lies in the past.
pub(crate) fn past(arguments: &Arguments, option: &str) -> Result<Option<GoTime>, Failure> {
    arguments
        .value(option)
        .map(|text| parse_time(&abbreviated(text), DateTime::checked_sub_signed).map(GoTime::from))
        .transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_person_types_a_date_or_a_distance() {
        let parse = |text| parse_time(text, DateTime::checked_add_signed).ok();

        assert_eq!(parse("2030-06-30"), parse("2030-06-30T02:00:00+02:00"));
        assert_eq!((parse("721h").unwrap() - Utc::now()).num_days(), 30);
        assert_eq!(["10 minutes ago", "1 day ago", "2 months ago"].map(abbreviated), ["10m", "1d", "2 months ago"]);
        for wrong in ["", "d", "30", "-1d", "4000000000y", "30.06.2030", "é"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
