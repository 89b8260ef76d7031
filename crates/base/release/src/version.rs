//! Version numbers.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// `vYYYYMMDD.N`. Later releases compare greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Version {
    date: u32,
    number: u32,
}

#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not a version: they look like v20270115.0")]
pub struct InvalidVersion(String);

impl FromStr for Version {
    type Err = InvalidVersion;

    fn from_str(text: &str) -> Result<Self, InvalidVersion> {
        let parse = || {
            let (date, number) = text.strip_prefix('v')?.split_once('.')?;
            let version = Self { date: date.parse().ok()?, number: number.parse().ok()? };
            // Versions name files, so each has only one spelling.
            (date.len() == 8 && version.to_string() == text).then_some(version)
        };
        parse().ok_or_else(|| InvalidVersion(text.to_owned()))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{}.{}", self.date, self.number)
    }
}

impl TryFrom<String> for Version {
    type Error = InvalidVersion;

    fn try_from(text: String) -> Result<Self, InvalidVersion> {
        text.parse()
    }
}

impl From<Version> for String {
    fn from(version: Version) -> Self {
        version.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_ordered_by_date_and_then_by_number() {
        assert!(
            ["v20261231.2", "v20261231.10", "v20270101.0"].map(|text| text.parse::<Version>().unwrap()).is_sorted()
        );
    }

    #[test]
    fn other_spellings_are_refused() {
        for text in
            ["", "dev", "20270101.0", "v20270101", "v2027011.0", "v20270101.00", "v20270101.+1", "v20270101.0/.."]
        {
            assert!(text.parse::<Version>().is_err(), "{text}");
        }
    }
}
