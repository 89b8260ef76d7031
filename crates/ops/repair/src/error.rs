//! Repair errors.

use flynn_cluster_client::ClusterError;
use flynn_discoverd_client::DiscoverdError;

/// Why reading the cluster's state or starting a job failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot ask discoverd")]
    Discovery(#[from] DiscoverdError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error("cannot ask the controller")]
    Controller(#[from] flynn_controller_client::ClientError),
    /// A database's state document is invalid.
    #[error("the state of {service} in discovery cannot be read")]
    State {
        service: String,
        #[source]
        err: serde_json::Error,
    },
    /// A message for the operator.
    #[error("{0}")]
    Message(String),
}

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;
