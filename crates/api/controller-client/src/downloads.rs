//! Downloads of languages and engines on first use.

use std::time::{Duration, Instant};

use flynn_types::parts::{Download, NewDownload};
use http::Method;

use crate::commands::app_path;
use crate::{Client, ClientError};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Client {
    /// Waits until all hosts have what an app is about to use. `report` gets the progress for as long as something is missing.
    pub async fn download(
        &self,
        app: &str,
        request: &NewDownload,
        mut report: impl FnMut(Download),
    ) -> Result<(), ClientError> {
        let path = app_path(app, &["downloads"]);
        let started_at = Instant::now();
        loop {
            let waited_ms = u64::try_from(started_at.elapsed().as_millis()).unwrap_or(u64::MAX);
            match self
                .http
                .send_json::<_, Download>(Method::POST, &path, &NewDownload { waited_ms, ..request.clone() })
                .await
            {
                Ok(download) if download.is_finished() => return Ok(()),
                Ok(download) => report(download),
                // A controller of an earlier version lacks the endpoint, and its hosts have all layers.
                Err(err) if matches!(err.status(), Some(404 | 405)) => return Ok(()),
                Err(err) => return Err(err),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
