//! Brings the optional layers of a release to all hosts.

use std::time::Duration;

use flynn_http_client::ClientError;
use flynn_types::parts::Download;
use http::Method;

use crate::Client;

/// A host only starts the download, or reports on it.
const HOST_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts or continues the download of these layers, and returns its progress. Call it until the download has finished.
///
/// The hosts take turns, so only the first one uses the repository, and the others copy from it. A host that does not answer
/// copies the layers when it is back. A daemon of an earlier release has all layers.
///
/// # Errors
/// Fails with a host's reason why it cannot get the layers.
pub async fn download_on_all(hosts: impl Iterator<Item = &Client>, layers: &[String]) -> Result<Download, String> {
    let mut finished = None;
    for host in hosts {
        let http = host.http.clone().with_timeout(HOST_TIMEOUT);
        match http.send_json::<_, Download>(Method::POST, "/host/layers", &layers).await {
            Ok(download) if download.is_finished() => finished = Some(download),
            Ok(download) => return Ok(Download { is_copying: finished.is_some(), ..download }),
            // One host's full disk does not keep the cluster from using what the others have.
            Err(ClientError::Status { status: 412, error }) if finished.is_none() => return Err(error.message),
            Err(_) => {}
        }
    }
    Ok(finished.unwrap_or_default())
}
