//! Requests about the history of an app's releases.

use flynn_http_client::{ClientError, path_segment};
use flynn_types::controller::{HistoryEntry, Release};
use http::Method;

use crate::Client;
use crate::client::optional;
use crate::commands::app_path;

impl Client {
    /// Returns the newest entry first, or `None` for an older cluster.
    pub async fn history(&self, app: &str) -> Result<Option<Vec<HistoryEntry>>, ClientError> {
        optional(self.http.get_json(&app_path(app, &["history"])).await)
    }

    /// Replaces the history by that of a backup.
    pub async fn restore_history(&self, app: &str, entries: &[HistoryEntry]) -> Result<(), ClientError> {
        self.http.put_json(Method::PUT, &app_path(app, &["history"]), &serde_json::json!({ "entries": entries })).await
    }

    /// Creates a release whose purpose the controller could not tell from its content.
    pub async fn create_described_release(&self, release: &Release, description: &str) -> Result<Release, ClientError> {
        self.http
            .send_json(Method::POST, &format!("/releases?description={}", path_segment(description)), release)
            .await
    }

    /// Records that a release has failed outside of a deployment, so that no rollback chooses it.
    pub async fn mark_release_failed(&self, app: &str, release: &str) -> Result<(), ClientError> {
        self.http.send(Method::PUT, &app_path(app, &["releases", release, "failure"])).await
    }
}
