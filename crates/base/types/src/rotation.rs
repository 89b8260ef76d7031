//! The further logins of a database, and the rotation of its password.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::engine::Directory;
use crate::named::named;

/// The kind of the operation that gives a database a new password.
pub const RESOURCE_ROTATION: &str = "resource-rotation";

/// The names of all of a tenant's users end in the same characters, by which a server counts their connections together.
pub const SHARED_SUFFIX_LEN: usize = 28;

named! {
    /// A user of a database beside its owner.
    DatabaseLogin {
        /// Has the owner's rights. Apps use it while the owner gets a new password.
        #[default]
        Interim = "interim",
        ReadOnly = "read-only",
    }
}

impl DatabaseLogin {
    /// Returns the name of this user. It does not contain the owner's name, so either can replace the other in a text.
    pub fn user(self, owner: &str) -> String {
        let suffix = owner.get(owner.len().saturating_sub(SHARED_SUFFIX_LEN)..).unwrap_or(owner);
        match self {
            Self::Interim => format!("tmp_{suffix}"),
            Self::ReadOnly => format!("ro_{suffix}"),
        }
    }
}

/// The variables with which a program reads a database, but cannot change it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReadOnlyCredentials {
    /// Empty if the database has no read-only user.
    pub env: BTreeMap<String, String>,
}

/// The whole document in discoverd of which hosts read only the [`Directory`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DirectoryWithPasswords {
    #[serde(flatten)]
    pub directory: Directory,
    /// The passwords that each rotated Redis accepts, by the name of its instance. Valkey does not replicate its users.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub password_hashes: BTreeMap<String, Vec<String>>,
}

/// Returns the form in which Valkey stores a password. Passwords have 128 random bits, so every job may see their hashes.
pub fn password_hash(password: &str) -> String {
    hex::encode(Sha256::digest(password))
}
