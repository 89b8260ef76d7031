//! Times and durations as Go's JSON writes them.

use std::borrow::Cow;
use std::fmt;

use chrono::{DateTime, NaiveDate, NaiveTime, SecondsFormat, TimeDelta, Utc};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

/// How Go writes a time that was never set.
const UNSET: &str = "0001-01-01T00:00:00Z";

/// A time that may be unset: RFC 3339 with as many fractional digits as needed, `0001-01-01T00:00:00Z` when unset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GoTime(pub Option<DateTime<Utc>>);

impl GoTime {
    pub const UNSET: Self = Self(None);

    pub fn is_set(self) -> bool {
        self.0.is_some()
    }
}

impl From<DateTime<Utc>> for GoTime {
    fn from(time: DateTime<Utc>) -> Self {
        Self(Some(time))
    }
}

/// Reads a date, a time, or a distance from `now` such as `30d`, which `shift` adds or subtracts. The error is for people.
pub fn parse_typed(
    text: &str,
    now: DateTime<Utc>,
    shift: fn(DateTime<Utc>, TimeDelta) -> Option<DateTime<Utc>>,
) -> Result<DateTime<Utc>, String> {
    let units = [('s', 1), ('m', 60), ('h', 3600), ('d', 86_400), ('y', 365 * 86_400)];
    let relative = units.into_iter().find_map(|(unit, seconds)| {
        let count: u32 = text.strip_suffix(unit)?.parse().ok()?;
        shift(now, TimeDelta::try_seconds(i64::from(count) * seconds)?)
    });
    let date = text.parse::<NaiveDate>().ok().map(|date| date.and_time(NaiveTime::MIN).and_utc());

    let time = relative.or(date).or_else(|| text.parse().ok());
    time.ok_or_else(|| {
        format!(
            "{text:?} is no time: use one such as 12h, 30d, 1y or 2030-06-30, or 2030-06-30T14:05:00Z with its zone"
        )
    })
}

/// Like [`parse_typed`] for a distance that lies in the past. Also reads `10 minutes ago`.
pub fn parse_past(text: &str, now: DateTime<Utc>) -> Result<DateTime<Utc>, String> {
    let text = match text.split_whitespace().collect::<Vec<_>>()[..] {
        [count, unit, "ago"] if ["second", "minute", "min", "hour", "day"].contains(&unit.trim_end_matches('s')) => {
            format!("{count}{unit:.1}")
        }
        _ => text.to_owned(),
    };
    parse_typed(&text, now, DateTime::checked_sub_signed)
}

impl fmt::Display for GoTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(time) = self.0 else { return f.write_str(UNSET) };
        let nanos = time.to_rfc3339_opts(SecondsFormat::Nanos, true);
        // Go's RFC3339Nano drops trailing zeros, and the point when nothing is left behind it.
        let digits = nanos.trim_end_matches('Z').trim_end_matches('0').trim_end_matches('.');
        write!(f, "{digits}Z")
    }
}

impl Serialize for GoTime {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for GoTime {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Some(text) = Option::<String>::deserialize(deserializer)? else { return Ok(Self::UNSET) };
        if text == UNSET {
            return Ok(Self::UNSET);
        }
        let time = DateTime::parse_from_rfc3339(&text).map_err(serde::de::Error::custom)?;
        Ok(Self(Some(time.with_timezone(&Utc))))
    }
}

impl JsonSchema for GoTime {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "GoTime".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "format": "date-time" })
    }
}

/// Returns a rough age such as `3 hours ago`, or an empty string for an unset time.
pub fn age(since: GoTime, now: DateTime<Utc>) -> String {
    let Some(since) = since.0 else { return String::new() };
    let age = (now - since).max(TimeDelta::zero());
    let seconds = age.num_seconds();
    let minutes = age.num_minutes();
    let hours = age.num_hours();
    let days = age.num_days();
    let text = match () {
        () if seconds < 1 => "Less than a second".to_owned(),
        () if seconds < 60 => format!("{seconds} seconds"),
        () if minutes == 1 => "About a minute".to_owned(),
        () if minutes < 60 => format!("{minutes} minutes"),
        () if hours == 1 => "About an hour".to_owned(),
        () if hours < 48 => format!("{hours} hours"),
        () if days < 14 => format!("{days} days"),
        () if days < 90 => format!("{} weeks", days / 7),
        () if days < 730 => format!("{} months", days / 30),
        () => format!("{} years", days / 365),
    };
    format!("{text} ago")
}

/// Durations as integer nanoseconds, omitted when zero by the containing field's attributes:
/// `#[serde(with = "time::nanos", default, skip_serializing_if = "Option::is_none")]`.
pub mod nanos {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(value: &Option<Duration>, serializer: S) -> Result<S::Ok, S::Error> {
        let nanos = value.map_or(0, |d| i64::try_from(d.as_nanos()).unwrap_or(i64::MAX));
        serializer.serialize_i64(nanos)
    }

    /// Negative values, which Go accepts and never means, count as unset.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
        let nanos = Option::<i64>::deserialize(deserializer)?.unwrap_or(0);
        Ok(u64::try_from(nanos).ok().filter(|n| *n > 0).map(Duration::from_nanos))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chrono::TimeZone;

    #[test]
    fn times_are_written_as_go_writes_them() {
        let at = |nanos| GoTime::from(Utc.timestamp_opt(1_777_629_600, nanos).unwrap());
        for (time, text) in [
            (GoTime::UNSET, "0001-01-01T00:00:00Z"),
            (at(0), "2026-05-01T10:00:00Z"),
            (at(100_000_000), "2026-05-01T10:00:00.1Z"),
            (at(123_456_789), "2026-05-01T10:00:00.123456789Z"),
        ] {
            assert_eq!(serde_json::to_string(&time).unwrap(), format!("\"{text}\""));
            assert_eq!(serde_json::from_str::<GoTime>(&format!("\"{text}\"")).unwrap(), time);
        }
    }

    #[test]
    fn ages_are_rough() {
        let now = Utc::now();
        for (seconds, text) in [
            (0, "Less than a second ago"),
            (30, "30 seconds ago"),
            (60, "About a minute ago"),
            (300, "5 minutes ago"),
            (3600, "About an hour ago"),
            (3 * 3600, "3 hours ago"),
            (48 * 3600, "2 days ago"),
            (21 * 86400, "3 weeks ago"),
            (120 * 86400, "4 months ago"),
            (730 * 86400, "2 years ago"),
        ] {
            assert_eq!(age((now - TimeDelta::seconds(seconds)).into(), now), text, "{seconds}");
        }
        assert_eq!(age(GoTime::UNSET, now), "");
    }
}
