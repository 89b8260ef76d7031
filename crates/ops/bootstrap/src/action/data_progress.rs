//! The plan of the step `restore-data`. A second run reads it, so that it never overwrites what an app has written since.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct DataProgress {
    /// The members of the backup that are loaded or skipped.
    pub(super) members: BTreeSet<String>,
    /// The ids of the resources that have got their data from elsewhere: from their log, or from an earlier backup.
    pub(super) filled: BTreeSet<String>,
    /// The ids of the resources whose servers were given up. The controller forgets that before such a database has its limits.
    pub(super) lost: BTreeSet<String>,
    /// Says for a resource's id why it has older data than planned. A resumed run must still report that.
    pub(super) notes: BTreeMap<String, String>,
    /// Is set while a database in the platform's server may be half replaced.
    pub(super) is_replacing_in_platform: bool,
}

/// The forms of the plan in a state file.
#[derive(Deserialize)]
#[serde(untagged)]
pub(super) enum SavedProgress {
    /// Earlier releases list only the members.
    List(BTreeSet<String>),
    Current(DataProgress),
}

impl From<SavedProgress> for DataProgress {
    fn from(saved: SavedProgress) -> Self {
        match saved {
            SavedProgress::List(members) => Self { members, ..Self::default() },
            SavedProgress::Current(progress) => progress,
        }
    }
}

impl DataProgress {
    pub(super) fn mark_filled(&mut self, resource_id: &str) {
        self.notes.remove(resource_id);
        self.filled.insert(resource_id.to_owned());
    }

    /// Returns the step's last lines. An omission of the backup names its object by id, and is void once that has its data.
    pub(super) fn report(&self, omissions: &[String]) -> Vec<String> {
        let omissions = omissions.iter().filter(|text| !self.filled.iter().any(|id| text.contains(id)));
        omissions.map(|text| format!("not in the backup: {text}")).chain(self.notes.values().cloned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn resumed(plan: Value) -> DataProgress {
        serde_json::from_value::<SavedProgress>(plan).unwrap().into()
    }

    #[test]
    fn a_resumed_bootstrap_reports_only_the_databases_that_still_lack_data() {
        let mut first = DataProgress::default();
        first.members.insert("postgres-id1".to_owned());
        first.notes.extend(["id1", "id2"].map(|id| (id.to_owned(), format!("{id} has only its copy"))));

        let mut second = resumed(json!(first));
        second.mark_filled("id2");

        let omissions = ["a view (of id1)", "a view (of id2)"].map(str::to_owned);
        assert_eq!(second.report(&omissions), ["not in the backup: a view (of id1)", "id1 has only its copy"]);
        assert_eq!(second.members, first.members);
    }

    #[test]
    fn the_bootstrap_of_an_earlier_release_is_resumed_without_loading_anything_twice() {
        let progress = resumed(json!(["", "postgres-id1"]));

        assert!(progress.members.contains("postgres-id1"));
        assert_eq!(progress.report(&["a volume".to_owned()]), ["not in the backup: a volume"]);
    }
}
