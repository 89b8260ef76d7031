//! Objects of the database appliances' high availability: the cluster state that a service's metadata holds, and the
//! peers' HTTP API.

mod state;
mod status;
#[cfg(test)]
mod tests;

pub use state::{ClusterState, Freeze, Tunables};
pub use status::{Config, DatabaseInfo, PeerInfo, Role, Status};

use serde::{Deserialize, Serialize};

use crate::discoverd::Instance;
use crate::engine::{ENGINES, Engine};

/// Identifies a peer by the UUID on its volume, which outlives its jobs and addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PeerId(pub String);

impl std::fmt::Display for PeerId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// The member of an instance's metadata that holds its [`PeerId`], for example `POSTGRES_ID`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct IdKey(pub String);

impl IdKey {
    /// Returns the key that the peers of a process type publish, or `None` if it is not a replicated database.
    pub fn of_process_type(process_type: &str) -> Option<Self> {
        ENGINES.iter().find(|engine| engine.process == process_type).map(Engine::id_key)
    }

    /// Returns an instance's peer id. Falls back to the instance id, which is derived from its address.
    pub fn peer(&self, instance: &Instance) -> PeerId {
        // MariaDB's processes of the Go implementation looked for this one.
        let older = (self.0 == "MARIADB_ID").then(|| instance.meta.get("MYSQL_ID")).flatten();
        PeerId(instance.meta.get(&self.0).or(older).unwrap_or(&instance.id).clone())
    }

    /// Whether both instances are the same peer, regardless of address.
    pub fn same(&self, one: &Instance, other: &Instance) -> bool {
        self.peer(one) == self.peer(other)
    }
}
