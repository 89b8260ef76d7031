//! Requests about builds, and about the repositories whose pushes start them.

use flynn_http_client::{ClientError, Follow, path_segment};
use flynn_types::source::{
    Build, BuildAssignment, BuildOutput, BuildProgress, HostKey, Repository, RepositorySettings, Source,
};
use http::Method;

use crate::Client;
use crate::commands::app_path;
use crate::operations::if_supported;

impl Client {
    /// Newest first.
    pub async fn builds(&self, app: &str) -> Result<Vec<Build>, ClientError> {
        self.http.get_json(&app_path(app, &["builds"])).await
    }

    /// Queues a build, which continues without this client.
    pub async fn create_build(&self, app: &str, source: &Source) -> Result<Build, ClientError> {
        self.http.send_json(Method::POST, &app_path(app, &["builds"]), source).await
    }

    pub async fn cancel_build(&self, app: &str, id: &str) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &app_path(app, &["builds", id])).await
    }

    /// Follows a build's log from its start. Stop at the item that has `ended`.
    pub fn follow_build(&self, app: &str, id: &str) -> Follow<BuildOutput> {
        self.http.follow(&app_path(app, &["builds", id, "log"]))
    }

    /// Takes the next queued build. For receivers.
    pub async fn claim_build(&self) -> Result<Option<BuildAssignment>, ClientError> {
        self.http.send_json(Method::POST, "/builds/claim", &()).await
    }

    /// Returns whether to cancel the build. For receivers.
    pub async fn report_build(&self, id: &str, progress: &BuildProgress) -> Result<bool, ClientError> {
        self.http.send_json(Method::POST, &format!("/builds/{}/progress", path_segment(id)), progress).await
    }

    pub async fn repository(&self, app: &str) -> Result<Option<Repository>, ClientError> {
        self.http.get_json(&app_path(app, &["repository"])).await
    }

    pub async fn connect_repository(
        &self,
        app: &str,
        settings: &RepositorySettings,
    ) -> Result<Repository, ClientError> {
        self.http.send_json(Method::PUT, &app_path(app, &["repository"]), settings).await
    }

    pub async fn disconnect_repository(&self, app: &str) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &app_path(app, &["repository"])).await
    }

    /// Returns the remembered SSH keys of the app's git servers. An older controller remembers none.
    pub async fn host_keys(&self, app: &str) -> Result<Vec<HostKey>, ClientError> {
        if_supported(self.http.get_json(&app_path(app, &["host-keys"])).await).map(Option::unwrap_or_default)
    }

    /// Lets the next fetch accept any key. Returns `None` for an older controller.
    pub async fn forget_host_keys(&self, app: &str) -> Result<Option<()>, ClientError> {
        if_supported(self.http.send(Method::DELETE, &app_path(app, &["host-keys"])).await)
    }

    /// Takes the next queued build of a team that has no running one.
    pub async fn claim_reserved_build(&self) -> Result<Option<BuildAssignment>, ClientError> {
        self.http.send_json(Method::POST, "/builds/claim?reserved=true", &()).await
    }

    /// Returns the minutes that a build of the app may take. A controller of an earlier version has no limit.
    pub async fn build_time_limit(&self, app: &str) -> Result<Option<u32>, ClientError> {
        let minutes: Option<Option<u64>> =
            if_supported(self.http.get_json(&app_path(app, &["build-time-limit"])).await)?;
        Ok(minutes.flatten().and_then(|minutes| minutes.try_into().ok()))
    }

    /// Returns the key that the server has from now on, which differs if it had one already. A controller of an earlier version
    /// remembers none.
    pub async fn remember_host_key(&self, app: &str, key: &HostKey) -> Result<Option<HostKey>, ClientError> {
        if_supported(self.http.send_json(Method::POST, &app_path(app, &["host-keys"]), key).await)
    }
}
