//! The requests that only workers send.

use flynn_http_client::{ClientError, path_segment};
use flynn_types::controller::Deployment;
use flynn_types::database::WorkerLogin;
use http::Method;

use crate::Client;
use crate::operations::if_supported;

impl Client {
    /// Returns `None` from a controller of an earlier version.
    pub async fn worker_login(&self) -> Result<Option<WorkerLogin>, ClientError> {
        if_supported(self.http.send_json(Method::POST, "/worker-login", &()).await)
    }

    /// Returns the deployment that must end before the next step, or `None` once the migration has finished.
    pub async fn advance_domain_migration(&self, id: &str) -> Result<Option<Deployment>, ClientError> {
        self.http.send_json(Method::POST, &format!("/domain-migrations/{}/steps", path_segment(id)), &()).await
    }
}
