//! The records of the archive, and the rule for adding one.

use chrono::{DateTime, Utc};
use serde::Deserialize;
use uuid::Uuid;

/// A base copy, or a piece of a log. The index in the bucket has the same fields.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Archived {
    pub id: Uuid,
    pub instance: String,
    pub series: Uuid,
    pub origin: String,
    pub is_base: bool,
    /// A piece of the log ends here. A base copy needs the log from here on.
    pub position: u64,
    pub file_start: u64,
    /// A piece has all commits before this time. A base copy has none after it.
    pub at: DateTime<Utc>,
    /// Only a base copy that lacks an object has this: the last time that the copy still restores.
    pub usable_until: Option<DateTime<Utc>>,
}

impl Archived {
    pub fn object_name(&self) -> String {
        format!("{}/{}/{}.gz.age", folder_of(&self.instance), self.series, self.id)
    }

    /// Returns whether this base copy may have commits that were lost together with the primary of the `last` piece.
    pub(super) fn is_ahead_of(&self, last: &Self) -> bool {
        self.series == last.series && self.origin == last.origin && self.at > last.at
    }
}

pub(super) fn folder_of(instance: &str) -> String {
    format!("logs/{instance}")
}

/// Returns the id of a new series. It begins with the cluster's writer, because other clusters may use the same folder.
pub(super) fn series_id(writer: &str, random: Uuid) -> Uuid {
    let text = random.to_string();
    let rest = text.get(writer.len()..).unwrap_or_default();
    format!("{writer}{rest}").parse().unwrap_or(random)
}

/// A record that waits to be added.
#[derive(Clone)]
pub struct Addition {
    pub archived: Archived,
    /// Before compression.
    pub size_bytes: u64,
    /// The end of the former series and the reason, in the first piece of the next.
    pub gap: Option<(DateTime<Utc>, &'static str)>,
    /// The newest piece from which the addition was worked out.
    pub(super) previous: Option<Uuid>,
}

impl Addition {
    /// Returns whether the addition still fits the server's newest piece and base copy.
    pub fn fits(&self, piece: Option<&Archived>, base: Option<&Archived>) -> bool {
        let new = &self.archived;
        let Some(piece) = piece else { return self.previous.is_none() };
        if new.is_base {
            return (piece.series, &piece.origin) == (new.series, &new.origin);
        }

        // Otherwise, two controllers would each add the same transactions, which MariaDB refuses to replay.
        let is_next = self.previous == Some(piece.id);
        let has_new_primary = piece.series == new.series && piece.origin != new.origin;
        is_next && !(has_new_primary && base.is_some_and(|base| base.is_ahead_of(piece)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_of_an_earlier_releases_index_is_read() {
        let row = r#"{"at": "2026-12-29T06:11:13.25+01:00", "id": "2a0e6b0c-5f0d-4c1e-9a57-0d6f1c0b7e11", "origin": "7",
            "series": "4e816700-5f0d-4c1e-9a57-0d6f1c0b7e11", "is_base": true, "gap_from": null, "instance": "postgres",
            "position": 50331648, "file_start": 50331648, "gap_reason": "", "size_bytes": 9}"#;
        let base: Archived = serde_json::from_str(row).unwrap();
        assert_eq!((base.at.to_string().as_str(), base.usable_until), ("2026-12-29 05:11:13.250 UTC", None));
    }

    #[test]
    fn a_series_names_its_writer() {
        assert_eq!(series_id("4e8167", Uuid::nil()).to_string(), "4e816700-0000-0000-0000-000000000000");
        assert_eq!(series_id("not hex", Uuid::max()), Uuid::max());
    }
}
