//! The requests that only people's commands send.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Duration;

use flynn_http_client::{Attachment, ClientError, Download, Follow, Hijacked, path_segment};
use flynn_types::controller::{
    App, ClusterBackup, Deployment, DomainMigration, Event, Formation, NewJob, Provider, Release, Resource,
    ResourceReq, Sink, Volume,
};
use flynn_types::host::resumable;
use flynn_types::image::Artifact;
use flynn_types::router::Route;
use http::{HeaderMap, Method};
use serde::Serialize;
use serde_json::Value;

use crate::Client;
use crate::client::optional;

/// Longest time until an attached job runs: its host may have to fetch the image.
const START_TIMEOUT: Duration = Duration::from_secs(660);

/// Timeout of one attempt to reattach to a job.
const REATTACH_TIMEOUT: Duration = Duration::from_secs(30);
/// Attempts to start a job when the response is lost.
const START_ATTEMPTS: u32 = 5;

/// A followed log is reopened after this much silence, because a proxy may have dropped the connection.
const LOG_IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// The path of something that belongs to an app.
pub(crate) fn app_path(app: &str, rest: &[&str]) -> String {
    let segments = rest.iter().map(|segment| format!("/{}", path_segment(segment)));
    format!("/apps/{}{}", path_segment(app), segments.collect::<String>())
}

impl Client {
    /// Returns the record of the newest backup, which may have failed or still run.
    pub async fn last_backup(&self) -> Result<Option<ClusterBackup>, ClientError> {
        optional(self.http.get_json("/backup").await)
    }

    /// Checks that the controller is healthy.
    pub async fn status(&self) -> Result<(), ClientError> {
        self.http.send(Method::GET, "/.well-known/status").await
    }

    /// All apps, newest first.
    pub async fn apps(&self) -> Result<Vec<App>, ClientError> {
        self.http.get_json("/apps").await
    }

    /// Updates the fields in `changes`: `strategy`, `meta` as a whole, `deploy_timeout`.
    pub async fn update_app(&self, app: &str, changes: &Value) -> Result<App, ClientError> {
        self.http.send_json(Method::POST, &app_path(app, &[]), changes).await
    }

    /// Queues the deletion of an app. An event reports the result.
    pub async fn delete_app(&self, app: &str) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &app_path(app, &[])).await
    }

    /// The current release of an app; `None` if it has none.
    pub async fn app_release(&self, app: &str) -> Result<Option<Release>, ClientError> {
        optional(self.current_release(app).await)
    }

    /// A release; `None` if there is none.
    pub async fn release(&self, id: &str) -> Result<Option<Release>, ClientError> {
        optional(self.http.get_json(&format!("/releases/{}", path_segment(id))).await)
    }

    /// An artifact; `None` if there is none.
    pub async fn artifact(&self, id: &str) -> Result<Option<Artifact>, ClientError> {
        optional(self.http.get_json(&format!("/artifacts/{}", path_segment(id))).await)
    }

    /// Returns the formation of a release, or `None` if it was never scaled.
    pub async fn counts(&self, app: &str, release: &str) -> Result<Option<Formation>, ClientError> {
        optional(self.http.get_json(&app_path(app, &["formations", release])).await)
    }

    /// Deployments of an app, newest first.
    pub async fn deployments(&self, app: &str) -> Result<Vec<Deployment>, ClientError> {
        self.http.get_json(&app_path(app, &["deployments"])).await
    }

    /// Runs a one-off job and attaches to it. If the cluster supports `flynn-attach/1`, the streams survive lost
    /// connections and restarts.
    pub async fn run_attached(&self, app: &str, job: &NewJob) -> Result<Attachment<Hijacked>, ClientError> {
        let connection = self.start_attached(app, job).await?;
        let id = connection.header(resumable::JOB_HEADER).filter(|_| connection.speaks(resumable::PROTOCOL));
        let Some(id) = id else { return Ok(Attachment::plain(connection)) };
        let (http, path) = (self.http.clone().with_timeout(REATTACH_TIMEOUT), app_path(app, &["jobs", id, "attach"]));
        let again = move || -> Pin<Box<dyn Future<Output = Result<Hijacked, ClientError>> + Send>> {
            let (http, path) = (http.clone(), path.clone());
            Box::pin(async move { http.upgrade(&path, &(), resumable::PROTOCOL).await })
        };
        Ok(Attachment::lasting(connection, again))
    }

    #[deprecated = "renamed to `run_attached`"]
    pub async fn join_job(&self, app: &str, job: &NewJob) -> Result<Attachment<Hijacked>, ClientError> {
        self.run_attached(app, job).await
    }

    /// Retrying is safe: a resumable job waits for its client, so a job whose response was lost never runs its command.
    async fn start_attached(&self, app: &str, job: &NewJob) -> Result<Hijacked, ClientError> {
        let http = self.http.clone().with_timeout(START_TIMEOUT);
        let path = app_path(app, &["jobs"]);
        let mut starts = 1;
        loop {
            match http.upgrade(&path, job, resumable::OFFER).await {
                Err(ClientError::Broken { .. })
                    if starts < START_ATTEMPTS && self.supports_resumable_attach().await =>
                {
                    starts += 1
                }
                started => return started,
            }
        }
    }

    async fn supports_resumable_attach(&self) -> bool {
        let api = self.http.get_json::<Value>("/openapi.json").await;
        api.is_ok_and(|api| !api["paths"]["/apps/{app}/jobs/{job}/attach"].is_null())
    }

    pub async fn kill_job(&self, app: &str, job: &str) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &app_path(app, &["jobs", job])).await
    }

    /// The log of an app, a JSON object for each message. `query` has the parameters, encoded.
    pub async fn log(&self, app: &str, query: &str) -> Result<Download, ClientError> {
        let http = self.http.clone().with_stall_limit(LOG_IDLE_TIMEOUT);
        http.open(&format!("{}?{query}", app_path(app, &["log"])), &HeaderMap::new()).await
    }

    /// A route by its kind (`http` or `tcp`) and id; `None` if there is none.
    pub async fn route(&self, app: &str, kind: &str, id: &str) -> Result<Option<Route>, ClientError> {
        optional(self.http.get_json(&app_path(app, &["routes", kind, id])).await)
    }

    /// Replaces a route. A certificate that `route` does not mention stays.
    pub async fn update_route(
        &self,
        app: &str,
        kind: &str,
        id: &str,
        route: &(impl Serialize + Sync),
    ) -> Result<Route, ClientError> {
        self.http.send_json(Method::PUT, &app_path(app, &["routes", kind, id]), route).await
    }

    pub async fn providers(&self) -> Result<Vec<Provider>, ClientError> {
        self.http.get_json("/providers").await
    }

    /// Provisions a resource.
    pub async fn create_resource(&self, provider: &str, request: &ResourceReq) -> Result<Resource, ClientError> {
        let path = format!("/providers/{}/resources", path_segment(provider));
        self.http.clone().with_timeout(crate::instances::COPY_TIMEOUT).send_json(Method::POST, &path, request).await
    }

    pub async fn app_volumes(&self, app: &str) -> Result<Vec<Volume>, ClientError> {
        self.http.get_json(&app_path(app, &["volumes"])).await
    }

    pub async fn app_volume(&self, app: &str, id: &str) -> Result<Volume, ClientError> {
        self.http.get_json(&app_path(app, &["volumes", id])).await
    }

    /// Prevents new jobs from using a volume.
    pub async fn decommission_volume(&self, app: &str, id: &str) -> Result<Volume, ClientError> {
        let body = BTreeMap::from([("id", id), ("host_id", ""), ("type", ""), ("state", "")]);
        self.http.send_json(Method::PUT, &app_path(app, &["volumes", id, "decommission"]), &body).await
    }

    pub async fn create_sink(&self, sink: &Sink) -> Result<Sink, ClientError> {
        self.http.send_json(Method::POST, "/sinks", sink).await
    }

    /// `false` if there was none.
    pub async fn delete_sink(&self, id: &str) -> Result<bool, ClientError> {
        self.delete(&format!("/sinks/{}", path_segment(id))).await
    }

    /// Queues a change of the cluster's domain. Events report its progress.
    pub async fn migrate_domain(&self, migration: &DomainMigration) -> Result<DomainMigration, ClientError> {
        self.http.send_json(Method::PUT, "/domain", migration).await
    }

    /// Returns the cluster's CA certificate as PEM.
    pub async fn ca_cert(&self) -> Result<String, ClientError> {
        self.http.get_text("/ca-cert").await
    }

    /// Returns the events after `after`, oldest first. Poll this while routers are replaced: an open stream would delay
    /// their drain.
    pub async fn events_since(&self, query: &str, after: i64) -> Result<Vec<Event>, ClientError> {
        let mut events: Vec<Event> = self.http.get_json(&format!("/events?{query}&since_id={after}")).await?;
        events.sort_by_key(|event| event.id);
        Ok(events)
    }

    /// Follows events: those after `after`, or those from now on. `query` has the filter, encoded.
    pub fn events(&self, query: &str, after: Option<i64>) -> Follow<Event> {
        self.http.follow_after(&format!("/events?{query}"), after.map(|id| id.to_string()))
    }
}
