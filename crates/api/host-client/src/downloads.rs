//! Brings the optional layers of a release to all hosts.

use std::time::Duration;

use flynn_http_client::ClientError;
use flynn_types::parts::{Download, LayerRequest};
use http::Method;

use crate::Client;

/// A host only starts the download, or reports on it.
const HOST_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts or continues the download of these layers, and returns its progress. Call it until the download has finished, with the
/// time since the first call in `waited`.
///
/// The hosts take turns, so only one uses the repository, and the others copy from it. A host that fails or does not answer copies
/// the layers later by itself. A daemon of an earlier release has all layers.
///
/// # Errors
/// Fails with the first host's reason if no host can get the layers.
pub async fn download_on_all(
    hosts: impl Iterator<Item = &Client>,
    layers: &[String],
    waited: Duration,
) -> Result<Download, String> {
    let request = LayerRequest::new(layers.iter().cloned(), waited);
    let (mut finished, mut failure) = (None, None);
    for host in hosts {
        let http = host.http.clone().with_timeout(HOST_TIMEOUT);
        match http.send_json::<_, Download>(Method::POST, "/host/layers", &request).await {
            Ok(download) if download.is_finished() => finished = Some(download),
            Ok(download) => return Ok(Download { is_copying: finished.is_some(), ..download }),
            Err(ClientError::Status { status: 412, error }) => failure = failure.or(Some(error.message)),
            Err(_) => {}
        }
    }

    match (finished, failure) {
        (None, Some(reason)) => Err(reason),
        (finished, _) => Ok(finished.unwrap_or_default()),
    }
}
