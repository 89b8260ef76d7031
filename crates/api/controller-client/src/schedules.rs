//! Requests about scheduled jobs.

use flynn_http_client::ClientError;
use flynn_types::controller::{Schedule, ScheduledRun};
use http::Method;

use crate::Client;
use crate::client::optional;
use crate::commands::app_path;

impl Client {
    /// An older cluster has none.
    pub async fn schedules(&self, app: &str) -> Result<Vec<Schedule>, ClientError> {
        optional(self.http.get_json(&app_path(app, &["schedules"])).await).map(Option::unwrap_or_default)
    }

    pub async fn create_schedule(&self, app: &str, schedule: &Schedule) -> Result<Schedule, ClientError> {
        self.http.send_json(Method::POST, &app_path(app, &["schedules"]), schedule).await
    }

    pub async fn delete_schedule(&self, app: &str, number: &str) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &app_path(app, &["schedules", number])).await
    }

    /// Starts a run now, outside of the schedule's times.
    pub async fn trigger_schedule(&self, app: &str, number: &str) -> Result<ScheduledRun, ClientError> {
        self.http.send_json(Method::POST, &app_path(app, &["schedules", number, "runs"]), &()).await
    }

    /// Returns the runs of all schedules, newest first.
    pub async fn scheduled_runs(&self, app: &str) -> Result<Vec<ScheduledRun>, ClientError> {
        self.http.get_json(&app_path(app, &["scheduled-runs"])).await
    }

    pub async fn scheduled_run(&self, app: &str, id: &str) -> Result<ScheduledRun, ClientError> {
        self.http.get_json(&app_path(app, &["scheduled-runs", id])).await
    }
}
