//! The times of a schedule. Pure.

use chrono::{DateTime, Utc};
use croner::Cron;
use croner::parser::{CronParser, Seconds, Year};
use flynn_store::{Result, invalid};
use flynn_types::controller::Schedule;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

pub struct Times {
    cron: Cron,
    zone: TimeZone,
}

impl Times {
    pub fn of(schedule: &Schedule) -> Result<Self> {
        let Schedule { expression, time_zone, .. } = schedule;
        let parser =
            CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed).sloppy_ranges(true).build();
        let cron = parser.parse(expression).map_err(|err| {
            invalid("", format!("{expression:?} is not a schedule of five fields, such as '0 3 * * *': {err}"))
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
}
