//! Builds the error message of a failed deployment: the sentence that clients know, followed by details.

use std::time::Duration;

use super::queries;
use super::state_machine::DownJob;
use super::state_machine_driver::Driver;

const UNREGISTERED: &str =
    "it is not registered with its service; does it listen on its port, and pass its health check?";
/// The details are omitted if they take longer to look up.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Appends details about the job that went down, or about the jobs that did not come up.
pub(super) async fn with_details(driver: &Driver, reason: String, failed_job: Option<&DownJob>) -> String {
    let details = async {
        match failed_job {
            Some(down) => describe_failed_job(driver, down).await,
            None if reason.starts_with("timed out") => describe_missing_jobs(driver).await,
            None => Vec::new(),
        }
    };
    let details = tokio::time::timeout(LOOKUP_TIMEOUT, details).await.unwrap_or_default();
    std::iter::once(reason).chain(details).collect::<Vec<_>>().join("\n")
}

async fn describe_failed_job(driver: &Driver, down: &DownJob) -> Vec<String> {
    let Some(job) = &down.job else { return Vec::new() };
    let mut details = Vec::new();
    if let Some(status) = down.exit_status {
        details.push(format!("job {job} exited with status {status}"));
    }
    let app = driver.deployment.app.to_string();
    details.extend(driver.controller.last_output(&app, job.as_str()).await);
    details
}

async fn describe_missing_jobs(driver: &Driver) -> Vec<String> {
    let deployment = &driver.deployment;
    let missing =
        queries::missing_jobs(&driver.pool, &deployment.app, &deployment.new_release).await.unwrap_or_default();
    let text = |job: &queries::MissingJob| {
        // A starting job already runs on its host, so it can only be waiting for its service registration.
        let unregistered = (job.state == "starting").then_some(UNREGISTERED);
        let reason = job.reason.as_deref().or(unregistered);
        let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
        format!("a {} job is {}{reason}", job.kind, job.state)
    };
    let mut details: Vec<_> = missing.iter().map(text).collect();

    if let Some(job) = missing.iter().find(|job| job.state == "starting") {
        let warnings = driver.controller.startup_warnings(deployment.app.as_str(), &job.id);
        details.extend(tokio::time::timeout(LOOKUP_TIMEOUT / 2, warnings).await.into_iter().flatten().flatten());
    }
    details
}
