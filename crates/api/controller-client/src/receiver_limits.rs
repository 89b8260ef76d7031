//! The requests with which a receiver keeps to the limits of teams, and to the known keys of git servers.

use flynn_http_client::ClientError;
use flynn_types::source::{BuildAssignment, HostKey};
use http::Method;

use crate::Client;
use crate::client::optional;
use crate::commands::app_path;

impl Client {
    /// Takes the next queued build of a team that has no running one.
    pub async fn claim_reserved_build(&self) -> Result<Option<BuildAssignment>, ClientError> {
        self.http.send_json(Method::POST, "/builds/claim?reserved=true", &()).await
    }

    /// Returns the minutes that a build of the app may take. A controller of an earlier version has no limit.
    pub async fn build_time_limit(&self, app: &str) -> Result<Option<u32>, ClientError> {
        let minutes: Option<Option<u64>> = optional(self.http.get_json(&app_path(app, &["build-time-limit"])).await)?;
        Ok(minutes.flatten().and_then(|minutes| minutes.try_into().ok()))
    }

    /// Returns the key that the server has from now on, which differs if it had one already. A controller of an earlier version
    /// remembers none.
    pub async fn remember_host_key(&self, app: &str, key: &HostKey) -> Result<Option<HostKey>, ClientError> {
        optional(self.http.send_json(Method::POST, &app_path(app, &["host-keys"]), key).await)
    }
}
