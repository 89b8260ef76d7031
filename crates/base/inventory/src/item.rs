//! The facts that databases and volumes have in common.

use flynn_types::inventory::{AppRecord, CopyRecord};
use flynn_types::time::GoTime;

/// A database or a volume.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Item {
    /// The id of the resource or of the volume.
    pub id: String,
    pub apps: Vec<AppRecord>,
    /// Set while the item is deleted, and can still be brought back.
    pub deletion: Option<Deletion>,
    /// The newest good copy in each place, newest first.
    pub copies: Vec<CopyRecord>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Deletion {
    pub at: GoTime,
    /// The id of the app or resource whose purge deletes the item's data.
    pub object: String,
}

impl Deletion {
    pub(crate) fn of_app(app: &AppRecord) -> Option<Self> {
        Some(Self { at: app.deleted_at?, object: app.id.clone() })
    }
}

impl Item {
    /// Returns the newest good copy that is not on a host for which `is_gone` holds.
    pub fn last_good_copy(&self, is_gone: impl Fn(&str) -> bool) -> Option<&CopyRecord> {
        self.copies.iter().find(|copy| !copy.host.as_deref().is_some_and(&is_gone))
    }

    /// Returns the names of the item's apps for a list that people read.
    pub fn owners(&self) -> Vec<String> {
        if self.apps.is_empty() {
            return vec!["no app".to_owned()];
        }

        let mut owners = Vec::new();
        for app in &self.apps {
            owners.push(if app.deleted_at.is_some() { format!("{} (deleted)", app.name) } else { app.name.clone() });
        }
        owners
    }

    /// Whether the item was deleted on its own, and not with its app.
    pub(crate) fn is_deleted_alone(&self) -> bool {
        self.deletion.as_ref().is_some_and(|deletion| deletion.object == self.id)
    }
}
