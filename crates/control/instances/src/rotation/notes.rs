//! The data of a rotation, and the names of its steps. Both are a stored format.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub(super) const PREPARE: &str = "prepare";
pub(super) const INTERIM: &str = "interim";
pub(super) const CHANGE: &str = "change";
pub(super) const RESTART: &str = "restart";
pub(super) const RETIRE: &str = "retire";

/// Has no password, because an operation is stored in clear text.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Notes {
    pub(super) resource_id: String,
    /// The old password ends first, whatever that does to the apps.
    pub(super) is_immediate: bool,
    /// The id of each deployment that was started, by its round and the id of its app.
    pub(super) deployments: BTreeMap<String, String>,
}

impl Notes {
    /// Returns the name and the description of each step.
    pub(super) fn steps(&self, has_interim_user: bool) -> Vec<(String, String)> {
        let prepare = (PREPARE, "Prepare the new password");
        let interim = (INTERIM, "Restart the apps with an interim user");
        let change = (CHANGE, "Change the password");
        let restart = (RESTART, "Restart the apps with the new password");
        let retire = (RETIRE, if has_interim_user { "Remove the interim user" } else { "End the old password" });

        let steps: &[_] = match (self.is_immediate, has_interim_user) {
            (true, _) => &[prepare, change, (RETIRE, "End all earlier passwords"), restart],
            (false, true) => &[prepare, interim, change, restart, retire],
            (false, false) => &[prepare, change, restart, retire],
        };
        steps.iter().map(|(name, description)| ((*name).to_owned(), (*description).to_owned())).collect()
    }
}
