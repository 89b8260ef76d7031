//! Requests about jobs that are running.

use flynn_http_client::{ClientError, Hijacked};
use flynn_types::controller::{Job, JobUsage};
use flynn_types::host::exec;
use http::Method;

use crate::Client;
use crate::client::optional;
use crate::commands::app_path;

impl Client {
    /// Finds a job by its id, or a running one by a name such as `web.1`.
    pub async fn find_job(&self, app: &str, job: &str) -> Result<Option<Job>, ClientError> {
        optional(self.http.get_json(&app_path(app, &["jobs", job])).await)
    }

    /// Asks the scheduler to replace a job. Repeat the request every few seconds until the job has stopped.
    pub async fn restart_job(&self, app: &str, job: &str) -> Result<(), ClientError> {
        self.http.send(Method::POST, &app_path(app, &["jobs", job, "restart"])).await
    }

    /// Opens a connection that speaks [`exec`].
    pub async fn exec(&self, app: &str, job: &str) -> Result<Hijacked, ClientError> {
        self.http.upgrade(&app_path(app, &["jobs", job, "exec"]), &(), exec::PROTOCOL).await
    }

    pub async fn job_usage(&self, app: &str) -> Result<Vec<JobUsage>, ClientError> {
        self.http.get_json(&app_path(app, &["usage"])).await
    }
}
