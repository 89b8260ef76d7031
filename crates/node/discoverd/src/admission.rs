//! The interface to the cluster's secret, which the daemon keeps.

use std::fmt::Debug;
use std::net::{IpAddr, SocketAddr};

use flynn_types::error::ApiError;
use flynn_types::secret::Secret;
use futures_util::future::BoxFuture;

/// Checks whether a client is a member of the cluster, and handles requests to join.
pub trait Admission: Debug + Send + Sync {
    /// `local` is the address that accepted the connection. A client that is no member can only ask to join.
    fn is_member(&self, peer: SocketAddr, local: IpAddr) -> bool;

    /// Answers `POST /cluster/join`. `cluster` is the id of this node's cluster.
    fn answer_join<'a>(
        &'a self,
        peer: IpAddr,
        cluster: Option<String>,
        request: &'a [u8],
    ) -> BoxFuture<'a, Result<serde_json::Value, ApiError>>;

    /// Called before this node creates a cluster. After an error it does not, and tries again later.
    fn prepare_cluster(&self) -> BoxFuture<'_, Result<(), String>>;

    /// Answers `GET /cluster/database-key`. Returns `None` while the cluster has no secret.
    fn database_key(&self) -> Option<Secret>;

    /// Answers `GET /cluster/database-keys`: the current key, followed by all others that a stored value may have.
    fn database_keys(&self) -> Vec<Secret> {
        self.database_key().into_iter().collect()
    }
}
