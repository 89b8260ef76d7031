//! The times of a schedule. Pure.

use chrono::{DateTime, Utc};
use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use flynn_store::{Result, invalid};
use flynn_types::controller::Schedule;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

/// The fields of an expression, each with its values.
const FIELDS: [(&str, &str); 5] = [
    ("minute", "0 to 59"),
    ("hour", "0 to 23, where 0 is midnight"),
    ("day of the month", "1 to 31"),
    ("month", "1 to 12, or JAN to DEC"),
    ("day of the week", "0 to 7, or SUN to SAT"),
];

pub struct Times {
    cron: Cron,
    zone: TimeZone,
}

impl Times {
    pub fn of(schedule: &Schedule) -> Result<Self> {
        let Schedule { expression, time_zone, .. } = schedule;
        let cron = parser().parse(&with_weekday_steps_to_sunday(expression)).map_err(|err| {
            let general = format!("{expression:?} is not a schedule of five fields, such as '0 3 * * *': {err}");
            let specific = describe_foreign_syntax(expression).or_else(|| describe_invalid_field(expression));
            invalid("", specific.unwrap_or(general))
        })?;

        let zone = if time_zone.is_empty() { Ok(TimeZone::UTC) } else { TimeZone::get(time_zone) };
        let zone = zone.map_err(|_| {
            invalid("", format!("there is no time zone {time_zone:?}: use a name such as Europe/Berlin"))
        })?;
        Ok(Self { cron, zone })
    }

    /// Returns `None` for a date that never comes, such as 30 February.
    pub fn next_after(&self, time: DateTime<Utc>) -> Option<DateTime<Utc>> {
        let times =
            self.cron.iter_after(ZonedDateTime::new(Timestamp::from_second(time.timestamp()).ok()?, self.zone.clone()));
        times.map_while(|next| DateTime::from_timestamp(next.timestamp().as_second(), 0)).find(|next| *next > time)
    }
}

fn parser() -> CronParser {
    CronParser::builder()
        .seconds(Seconds::Disallowed)
        .year(Year::Disallowed)
        .sloppy_ranges(true)
        // By default, only a single time of day is neither skipped nor repeated when clocks change.
        .fixed_time_rule(FixedTimeRule::NoWildcard)
        .build()
}

/// Rewrites a day of the week such as `5/2` to `5-7/2`. The parser would end such a step on Saturday, and leave Sunday out.
fn with_weekday_steps_to_sunday(expression: &str) -> String {
    let Some((other_fields, weekdays)) = expression.trim_end().rsplit_once(char::is_whitespace) else {
        return expression.to_owned();
    };

    let is_one_day = |text: &str| !text.is_empty() && text.chars().all(|letter| letter.is_ascii_alphanumeric());
    let entries = weekdays.split(',').map(|entry| match entry.split_once('/') {
        Some((first_day, step)) if is_one_day(first_day) => format!("{first_day}-7/{step}"),
        _ => entry.to_owned(),
    });
    format!("{other_fields} {}", entries.collect::<Vec<_>>().join(","))
}

/// Recognises what other schedulers accept, and says how to write it here.
fn describe_foreign_syntax(expression: &str) -> Option<String> {
    let first = expression.split_whitespace().next()?;
    if first == "@every" {
        return Some("a schedule cannot use @every: write a step instead, such as '*/5 * * * *'".to_owned());
    }
    let zone = first.strip_prefix("CRON_TZ=").or_else(|| first.strip_prefix("TZ="))?;
    Some(format!("an expression cannot name a time zone: set it separately, as with --time-zone {zone}"))
}

/// The parser's errors name no field, so this parses each of the five fields alone.
fn describe_invalid_field(expression: &str) -> Option<String> {
    let values: [&str; 5] = expression.split_whitespace().collect::<Vec<_>>().try_into().ok()?;
    for (position, (name, allowed)) in FIELDS.into_iter().enumerate() {
        let value = values[position];
        if is_valid_field(position, value) {
            continue;
        }

        let remedy = if value.split(',').any(|entry| is_backwards_range(position, entry)) {
            "a range cannot wrap around, so write two ranges with a comma between them".to_owned()
        } else {
            format!("use {allowed}")
        };
        return Some(format!("the {name} {value} in {expression:?} is invalid: {remedy}"));
    }
    None
}

/// Whether an entry of a field is a range that would be valid with its ends swapped, such as `22-2`.
fn is_backwards_range(position: usize, entry: &str) -> bool {
    let range = entry.split_once('/').map_or(entry, |(range, _step)| range);
    let Some((first, last)) = range.split_once('-') else { return false };
    !is_valid_field(position, range) && is_valid_field(position, &format!("{last}-{first}"))
}

fn is_valid_field(position: usize, value: &str) -> bool {
    let mut alone = ["*"; 5];
    alone[position] = value;
    parser().parse(&alone.join(" ")).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next_three(expression: &str, after: &str) -> Vec<String> {
        let schedule =
            Schedule { expression: expression.into(), time_zone: "Europe/Berlin".into(), ..Schedule::default() };
        let times = Times::of(&schedule).unwrap();
        let all = std::iter::successors(after.parse().ok(), |time| times.next_after(*time));
        all.skip(1).take(3).map(|time| time.format("%d %H:%M").to_string()).collect()
    }

    #[test]
    fn a_nightly_job_runs_once_in_the_nights_in_which_clocks_change() {
        assert_eq!(next_three("30 2 * * *", "2027-03-27T00:00:00Z"), ["27 01:30", "28 01:00", "29 00:30"]);
        assert_eq!(next_three("30 2 * * *", "2027-10-30T00:00:00Z"), ["30 00:30", "31 00:30", "01 01:30"]);
    }

    #[test]
    fn an_hourly_job_also_runs_in_the_repeated_hour() {
        assert_eq!(next_three("@hourly", "2027-10-30T23:30:00Z"), ["31 00:00", "31 01:00", "31 02:00"]);
    }

    #[test]
    fn a_job_with_a_list_of_hours_runs_once_in_the_nights_in_which_clocks_change() {
        assert_eq!(next_three("30 2,14 * * *", "2027-03-28T00:00:00Z"), ["28 01:00", "28 12:30", "29 00:30"]);
        assert_eq!(next_three("30 2,14 * * *", "2027-10-31T00:00:00Z"), ["31 00:30", "31 13:30", "01 01:30"]);
    }

    #[test]
    fn a_job_on_every_second_weekday_from_friday_runs_on_sundays_too() {
        for expression in ["0 12 * * 5/2", "0 12 * * FRI/2", "0 12 * * 5-7/2", "0 12 * * 5,7/2"] {
            assert_eq!(next_three(expression, "2027-01-01T00:00:00Z"), ["01 11:00", "03 11:00", "08 11:00"]);
        }
    }

    #[test]
    fn a_mistyped_schedule_is_refused_with_the_field_to_correct() {
        for (expression, expected) in [
            ("0 24 * * *", "the hour 24 in \"0 24 * * *\" is invalid: use 0 to 23"),
            ("60 3 * * *", "the minute 60 "),
            ("0 3 * * MONTAG", "the day of the week MONTAG "),
            ("0 0 3 * * *", "five fields"),
            ("0 22-2 * * *", "cannot wrap around"),
            ("0 0 * * WED,FRI-MON", "cannot wrap around"),
            ("0 22-6/2 * * *", "cannot wrap around"),
            ("0 22-24 * * *", "use 0 to 23"),
            ("CRON_TZ=Asia/Tokyo 0 3 * * *", "--time-zone Asia/Tokyo"),
            ("@every 5m", "'*/5 * * * *'"),
        ] {
            let schedule = Schedule { expression: expression.into(), ..Schedule::default() };
            let message = Times::of(&schedule).err().unwrap().message();
            assert!(message.contains(expected), "{message}");
        }
    }
}
