//! Repair errors.

use flynn_discoverd_client::DiscoverdError;
use flynn_http::ClientError;

/// Why reading the cluster's state or starting a job failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("ask discovery for {service}")]
    Discovery {
        service: String,
        #[source]
        err: DiscoverdError,
    },
    #[error("ask host {host}")]
    Host {
        host: String,
        #[source]
        err: ClientError,
    },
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
