//! Values by which a restore recognises the work of an earlier one.
//!
//! Developers can choose the id and the metadata of their apps, so these values follow from the cluster's key. After a rotation
//! of the key, apps are matched by name and team instead.

use flynn_types::secret::Secret;
use sha2::{Digest as _, Sha256};

/// How often the same app can be deleted and restored before it gets a random id.
const MAX_SUCCESSORS: usize = 16;

pub(crate) struct Ids(pub(crate) Secret);

impl Ids {
    /// Returns the ids that a saved app may have in this cluster, in the order in which restores use them. A deleted app
    /// occupies its id for ever.
    pub(crate) fn of_app(&self, saved_id: &str) -> Vec<String> {
        let successors = (0..MAX_SUCCESSORS).map(|number| self.derive(&format!("app {saved_id} {number}")));
        std::iter::once(saved_id.to_owned()).chain(successors).collect()
    }

    /// Returns the value of `app_meta::UNFINISHED_RESTORE` for an app that gets the data of a saved app.
    pub(crate) fn mark(&self, app_id: &str, saved_id: &str) -> String {
        self.derive(&format!("unfinished {app_id} {saved_id}"))
    }

    fn derive(&self, purpose: &str) -> String {
        let digest = Sha256::digest(format!("flynn-restore\n{purpose}\n{}", self.0.expose()));
        uuid::Builder::from_random_bytes(std::array::from_fn(|at| digest[at])).into_uuid().to_string()
    }
}
