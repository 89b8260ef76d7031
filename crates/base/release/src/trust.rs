//! The root keys, and the newest metadata that was verified with them. Remembering it lets a client refuse an older state
//! of the repository, and keys that were revoked.

use std::io;
use std::path::PathBuf;

use flynn_durable::AtomicFile;
use serde::{Deserialize, Serialize};

use crate::{ReleaseError, Stamp};

/// The origin of a client's trust.
#[derive(Clone, Debug)]
pub struct Trust {
    /// The file that remembers the verified metadata.
    pub database: PathBuf,
    /// Root metadata to trust instead of the database's, or else the program's own.
    pub root_file: Option<PathBuf>,
}

/// The content of [`Trust::database`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct TrustedState {
    /// The root with which the chain of roots began.
    first_root: String,
    pub(crate) root: String,
    pub(crate) timestamp: String,
    pub(crate) snapshot: String,
}

impl Trust {
    pub(crate) fn load(&self) -> Result<TrustedState, ReleaseError> {
        let mut state: TrustedState = match std::fs::read(&self.database) {
            Ok(json) => {
                serde_json::from_slice(&json).map_err(|_| ReleaseError::Database { path: self.database.clone() })?
            }
            Err(err) if err.kind() == io::ErrorKind::NotFound => TrustedState::default(),
            Err(err) => return Err(ReleaseError::file("read", &self.database)(err)),
        };
        let first_root = match &self.root_file {
            Some(path) => std::fs::read_to_string(path).map_err(ReleaseError::file("read the root keys", path))?,
            None if state.root.is_empty() => Stamp::own().ok_or(ReleaseError::NoRootKeys)?.root.clone(),
            None => return Ok(state),
        };
        // Naming the same file again must not bring back keys that later roots have revoked.
        if state.first_root != first_root {
            state.root.clone_from(&first_root);
            state.first_root = first_root;
        }
        Ok(state)
    }

    pub(crate) fn save(&self, state: &TrustedState) -> Result<(), ReleaseError> {
        let failed = ReleaseError::file("write", &self.database);
        if let Some(dir) = self.database.parent() {
            std::fs::create_dir_all(dir).map_err(&failed)?;
        }
        let json = serde_json::to_vec(state).expect("strings are valid JSON");
        AtomicFile::new(&self.database).concurrent().write(json).map_err(failed)
    }
}
