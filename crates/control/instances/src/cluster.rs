//! Reaches the cluster's discovery and the peers of its databases.

use flynn_core::ApiState;
use flynn_discoverd_client::Client as Discoverd;
use flynn_http::ClientError;
use flynn_store::{Error, Result};
use flynn_types::error::ApiError;

/// The class of the locks of instances, and of those of backups. Earlier releases use it too.
pub const LOCK_CLASS: &str = "flynn-instances";

pub(crate) fn discoverd(api: &ApiState) -> Result<&Discoverd> {
    Ok(api.discoverd().ok_or_else(|| ApiError::unavailable("databases cannot be found: there is no discoverd"))?)
}

/// Until a bootstrap has ended, a restored cluster has the images of the old one, and lacks its data.
pub async fn is_bootstrapped(api: &ApiState) -> Result<bool> {
    let monitor = discoverd(api)?.meta("cluster-monitor").await;
    let monitor =
        monitor.map_err(|err| ApiError::unavailable(format!("cannot ask whether the bootstrap has ended: {err}")))?;
    Ok(monitor.is_some())
}

/// Passes on the message of a peer.
pub fn request_error(err: ClientError) -> Error {
    match err {
        ClientError::Status { error, .. } => error.into(),
        other => ApiError::unavailable(format!("the database does not answer: {other}")).into(),
    }
}

pub(crate) fn random_name() -> String {
    hex::encode(rand::random::<[u8; 16]>())
}
