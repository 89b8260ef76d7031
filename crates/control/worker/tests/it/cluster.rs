//! A controller, workers, and a scheduler that reports jobs without starting any.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use flynn_controller::Mode;
use flynn_controller_client::{Client as ControllerClient, FeedEvent};
use flynn_discoverd_client::Client as Discovery;
use flynn_http::{Client, ClientError};
use flynn_test_postgres::Database;
use flynn_types::access::component_key;
use flynn_types::controller::{
    App, Deployment, DeploymentEvent, DeploymentStatus, Event, ExpandedFormation, Formation, Job, JobState, Release,
    ScaleRequest, ScaleRequestEvent, ScaleRequestState,
};
use flynn_types::database::WORKER_ROLE_PREFIX;
use flynn_types::discoverd::Instance;
use flynn_types::image::Artifact;
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, Connection as _};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

pub(crate) const KEY: &str = "test-key";
/// Key of the blob store, and how it is sent.
const FILES_KEY: &str = "key";
const FILES_AUTHORIZATION: &[u8] = b"Basic OmtleQ==";

pub(crate) fn wait_timeout() -> Duration {
    flynn_test_support::timeout::seconds(60)
}

/// Polls until `poll` returns a value.
pub(crate) async fn wait_until<T>(what: &str, poll: impl AsyncFnMut() -> Option<T>) -> T {
    flynn_test_support::wait::until(what, wait_timeout(), poll).await
}

/// The servers of one test. They stop when it is dropped.
pub(crate) struct Cluster {
    pub(crate) database: Database,
    pub(crate) http: Client,
    url: String,
    /// The URL of the blob store.
    pub(crate) files: String,
    /// Paths of files that were deleted.
    pub(crate) deleted: Arc<Mutex<Vec<String>>>,
    /// Where workers find the peers of databases.
    pub(crate) discovery: Option<Discovery>,
    _serving: [AbortOnDropHandle<()>; 2],
}

impl Cluster {
    pub(crate) async fn start() -> Self {
        Self::start_with(|_| {}).await
    }

    /// Starts with modified controller settings.
    pub(crate) async fn start_with(change: impl FnOnce(&mut flynn_controller::Config)) -> Self {
        let database = Database::create(|options| async move {
            let mut connection = sqlx::PgConnection::connect_with(&options).await.expect("connect");
            flynn_controller::migrate(&mut connection).await.expect("migrate");
        });
        Self::on(database.await, None, change).await
    }

    /// Starts on an existing database that has the controller's schema.
    pub(crate) async fn on(
        database: Database,
        discovery: Option<Discovery>,
        change: impl FnOnce(&mut flynn_controller::Config),
    ) -> Self {
        create_worker_role(&database).await;

        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let mut config = flynn_controller::Config::new(KEY);
        change(&mut config);
        let registration =
            discovery.clone().map(|client| flynn_controller::Discovery { client, instance: instance(&url) });
        let mode = registration.map_or(Mode::Standalone, Mode::Cluster);
        let serving = flynn_controller::serve(config, database.options(), listener, mode, CancellationToken::new());
        let serving = AbortOnDropHandle::new(tokio::spawn(async move { serving.await.expect("serve") }));
        let http = Client::new(&url).with_basic_auth(KEY).with_connect_retry_timeout(Duration::from_secs(5));
        let deleted = Arc::default();
        let (files, blobstore) = start_blobstore("127.0.0.1:0", Arc::clone(&deleted)).await;
        Self { database, http, url, files, deleted, discovery, _serving: [serving, blobstore] }
    }

    pub(crate) fn controller(&self) -> ControllerClient {
        ControllerClient::new(&self.url, KEY)
    }

    pub(crate) fn controller_for_worker(&self) -> ControllerClient {
        ControllerClient::new(&self.url, &component_key(KEY, "worker"))
    }

    pub(crate) fn http_for_worker(&self) -> Client {
        Client::new(&self.url).with_basic_auth(&component_key(KEY, "worker"))
    }

    pub(crate) async fn worker(&self) -> Worker {
        Worker::start(self).await
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> T {
        self.http.get_json(path).await.unwrap_or_else(|err| panic!("GET {path}: {err}"))
    }

    pub(crate) async fn send<T: DeserializeOwned>(&self, method: Method, path: &str, body: &Value) -> T {
        let what = format!("{method} {path}");
        self.http.send_json(method, path, body).await.unwrap_or_else(|err| panic!("{what}: {err}"))
    }

    pub(crate) async fn app(&self, name: &str, strategy: &str) -> App {
        self.send(Method::POST, "/apps", &json!({ "name": name, "strategy": strategy })).await
    }

    /// A release of an app with processes of these types.
    pub(crate) async fn release(&self, app: &App, types: &[&str]) -> Release {
        self.send(Method::POST, "/releases", &self.release_body(app, types).await).await
    }

    /// Creates an artifact and returns the request body for a release of it.
    pub(crate) async fn release_body(&self, app: &App, types: &[&str]) -> Value {
        let manifest = json!({ "_type": "application/vnd.flynn.image.manifest.v1+json" });
        let artifact =
            json!({ "type": "flynn", "uri": format!("http://example.com/{}", app.id), "manifest": manifest });
        let artifact: Artifact = self.send(Method::POST, "/artifacts", &artifact).await;
        let processes: BTreeMap<_, _> = types.iter().map(|kind| (kind, json!({ "args": ["run", kind] }))).collect();
        json!({ "app_id": app.id, "artifacts": [artifact.id], "processes": processes })
    }

    pub(crate) async fn deploy(&self, app: &App, release: &Release) -> Deployment {
        self.send(Method::POST, &format!("/apps/{}/deploy", app.id), &json!({ "id": release.id })).await
    }

    /// An app whose first release runs with these counts.
    pub(crate) async fn running(&self, name: &str, strategy: &str, counts: &[(&str, i64)]) -> (App, Release) {
        let app = self.app(name, strategy).await;
        let types: Vec<_> = counts.iter().map(|(kind, _)| *kind).collect();
        let release = self.release(&app, &types).await;
        self.deploy(&app, &release).await;
        self.scale(&app, &release, counts).await;
        (app, release)
    }

    pub(crate) async fn scale(&self, app: &App, release: &Release, counts: &[(&str, i64)]) {
        let processes: BTreeMap<_, _> = counts.iter().copied().collect();
        let path = format!("/apps/{}/formations/{}", app.id, release.id);
        let _: Formation = self.send(Method::PUT, &path, &json!({ "processes": processes })).await;
        wait_until("the app runs", async || self.pending_requests().await.is_empty().then_some(())).await;
    }

    async fn pending_requests(&self) -> Vec<(Uuid,)> {
        let rows = sqlx::query_as("SELECT scale_request_id FROM scale_requests WHERE state = 'pending'");
        rows.fetch_all(&mut self.database.connect().await).await.expect("scale requests")
    }

    /// Waits until a deployment finishes and returns its last event.
    pub(crate) async fn wait_until_finished(&self, deployment: &Deployment) -> DeploymentEvent {
        wait_until("the deployment is over", async || {
            let path = format!("/events?object_types=deployment&object_id={}", deployment.id);
            let events: Vec<Event> = self.http.get_json(&path).await.ok()?;
            let events: Vec<DeploymentEvent> = events.iter().map(data).collect();
            let ends = |event: &DeploymentEvent| {
                matches!(event.status, Some(DeploymentStatus::Complete | DeploymentStatus::Failed))
            };
            let ends: Vec<_> = events.into_iter().filter(ends).collect();
            assert!(ends.len() < 2, "a deployment ends once: {ends:?}");
            ends.into_iter().next()
        })
        .await
    }

    /// Counts of a release; `None` without a formation.
    pub(crate) async fn counts(&self, app: &App, release: &Release) -> Option<BTreeMap<String, i64>> {
        let response = self.http.get_json::<Formation>(&format!("/apps/{}/formations/{}", app.id, release.id)).await;
        match response {
            Ok(formation) => Some(formation.processes),
            Err(err) if err.is_not_found() => None,
            Err(err) => panic!("{err}"),
        }
    }

    /// Returns the deployment's scale requests in order: `old` or `new`, with the counts.
    pub(crate) async fn requests(&self, deployment: &Deployment) -> Vec<String> {
        let path = format!("/events?object_types=scale_request&app_id={}", deployment.app_id);
        let mut events: Vec<Event> = self.get(&path).await;
        events.reverse();
        let requests = events.iter().map(data::<ScaleRequest>);
        let started_at = deployment.created_at.expect("a time");
        let pending = requests.filter(|request| {
            request.state == ScaleRequestState::Pending && request.created_at.is_some_and(|at| at > started_at)
        });
        let text = |request: ScaleRequest| {
            let which = if request.release_id == deployment.new_release_id { "new" } else { "old" };
            let counts = request.new_processes.unwrap_or_default();
            format!("{which} {}", counts.iter().map(|(kind, count)| format!("{kind}={count}")).collect::<String>())
        };
        pending.map(text).collect()
    }

    /// Rows of the queue: class, failures and last error.
    pub(crate) async fn queue(&self) -> Vec<(String, i32, Option<String>)> {
        let rows = sqlx::query_as("SELECT job_class, error_count, last_error FROM que_jobs ORDER BY job_id");
        rows.fetch_all(&mut self.database.connect().await).await.expect("the queue")
    }

    pub(crate) async fn sql(&self, statement: &str) {
        let mut connection = self.database.connect().await;
        sqlx::query(AssertSqlSafe(statement.to_owned())).execute(&mut connection).await.expect(statement);
    }
}

/// Does the part of the platform's database provider, so that all workers of these tests have only the rights of their role.
async fn create_worker_role(database: &Database) {
    let create = format!(
        r#"DO $$ BEGIN CREATE ROLE "{WORKER_ROLE_PREFIX}{}" LOGIN;
           EXCEPTION WHEN duplicate_object OR unique_violation THEN END $$"#,
        database.options().get_username()
    );
    sqlx::query(AssertSqlSafe(create)).execute(&mut database.connect().await).await.expect("create the role");
}

fn instance(url: &str) -> Instance {
    Instance::new("http", &url["http://".len()..], BTreeMap::new())
}

/// Starts a blob store that accepts and records every deletion.
pub(crate) async fn start_blobstore(
    address: &str,
    deleted: Arc<Mutex<Vec<String>>>,
) -> (String, AbortOnDropHandle<()>) {
    let listener = TcpListener::bind(address).await.expect("bind");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let delete = move |method: Method, uri: http::Uri, headers: http::HeaderMap| {
        assert_eq!((method, headers["authorization"].as_bytes()), (Method::DELETE, FILES_AUTHORIZATION));
        deleted.lock().expect("no panic").push(uri.path().to_owned());
        std::future::ready(())
    };
    let router = axum::Router::new().fallback(delete);
    let serving = tokio::spawn(async move { axum::serve(listener, router).await.expect("serve") });
    (url, AbortOnDropHandle::new(serving))
}

pub(crate) fn data<T: DeserializeOwned>(event: &Event) -> T {
    serde_json::from_str(event.data.as_ref().expect("data").get()).expect("the data of an event")
}

/// A worker of the test's process.
pub(crate) struct Worker {
    shutdown: CancellationToken,
    task: JoinHandle<()>,
    pub(crate) url: String,
}

impl Worker {
    async fn start(cluster: &Cluster) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let shutdown = CancellationToken::new();
        let config = flynn_worker::Config {
            controller: cluster.controller_for_worker(),
            asks_for_login: true,
            blobstore: cluster.files.clone(),
            blobstore_key: Some(FILES_KEY.into()),
            slots: flynn_worker::SLOTS,
            version: "test".to_owned(),
        };
        let discovery = cluster.discovery.clone();
        let discovery = discovery.map(|client| flynn_worker::Discovery { client, instance: instance(&url) });
        let serving = flynn_worker::serve(config, cluster.database.options(), listener, discovery, shutdown.clone());
        let task = tokio::spawn(async move { serving.await.expect("work") });
        Self { shutdown, task, url }
    }

    /// Like SIGKILL: no lease is released.
    pub(crate) async fn kill(self) {
        self.task.abort();
        assert!(self.task.await.expect_err("it was aborted").is_cancelled());
    }

    /// Like SIGTERM.
    pub(crate) async fn stop(self) {
        self.shutdown.cancel();
        tokio::time::timeout(wait_timeout(), self.task).await.expect("it ends in time").expect("no panic");
    }
}

/// Decides how each job behaves.
pub(crate) type JobBehavior = Arc<dyn Fn(&str, &Job) -> StartResult + Send + Sync>;

/// The result of starting a job.
#[derive(Clone, Debug)]
pub(crate) enum StartResult {
    Up,
    /// It goes down at once, and is started again.
    Down(Option<String>),
    /// It waits, for this reason.
    Pending(String),
    /// It waits long enough that the scale request gets this explanation.
    Stuck(String),
}

/// A fake scheduler: follows formations, reports jobs as up or down, and completes scale requests.
pub(crate) struct Scheduler {
    /// The reported jobs in order: state, release, type.
    done: Arc<Mutex<Vec<(JobState, String, String)>>>,
    /// One permit per formation change that it may handle.
    permits: Arc<Semaphore>,
    _task: AbortOnDropHandle<()>,
}

impl Scheduler {
    /// All jobs come up.
    pub(crate) fn start(cluster: &Cluster) -> Self {
        Self::with_behavior(cluster, Arc::new(|_, _| StartResult::Up))
    }

    pub(crate) fn with_behavior(cluster: &Cluster, behavior: JobBehavior) -> Self {
        let done = Arc::default();
        let permits = Arc::new(Semaphore::new(Semaphore::MAX_PERMITS));
        let task = SchedulerTask {
            controller: cluster.controller(),
            behavior,
            jobs: BTreeMap::new(),
            stuck: None,
            done: Arc::clone(&done),
            permits: Arc::clone(&permits),
        };
        Self { done, permits, _task: AbortOnDropHandle::new(tokio::spawn(task.run())) }
    }

    /// Pauses until [`Self::allow`] is called.
    pub(crate) fn hold(&self) {
        self.permits.forget_permits(Semaphore::MAX_PERMITS);
    }

    /// Lets it handle this many changes.
    pub(crate) fn allow(&self, changes: usize) {
        self.permits.add_permits(changes);
    }

    /// Returns the reports about a deployment's jobs, for example `up new web`.
    pub(crate) fn done(&self, deployment: &Deployment) -> Vec<String> {
        let done = self.done.lock().expect("no panic");
        let ours = done.iter().filter_map(|(state, release, kind)| {
            let which = match release {
                release if *release == deployment.new_release_id => "new",
                release if *release == deployment.old_release_id => "old",
                _ => return None,
            };
            Some(format!("{} {which} {kind}", state.as_str()))
        });
        ours.collect()
    }

    /// How many jobs of any release it brought into a state.
    pub(crate) fn count(&self, state: &str) -> usize {
        self.done.lock().expect("no panic").iter().filter(|(done, ..)| done.as_str() == state).count()
    }

    pub(crate) fn forget(&self) {
        self.done.lock().expect("no panic").clear();
    }
}

struct SchedulerTask {
    controller: ControllerClient,
    behavior: JobBehavior,
    /// Jobs that are up, by app, release and type.
    jobs: BTreeMap<(String, String, String), Vec<Job>>,
    /// Why a request cannot be met.
    stuck: Option<String>,
    done: Arc<Mutex<Vec<(JobState, String, String)>>>,
    permits: Arc<Semaphore>,
}

impl SchedulerTask {
    async fn run(mut self) {
        let mut feed = self.controller.formations();
        let mut handled = BTreeSet::new();
        loop {
            let FeedEvent::Item(formation) = feed.next().await else { continue };
            self.permits.acquire().await.expect("it is never closed").forget();
            // Events may be late or repeated, so read the current formation.
            let app = formation.app.expect("an app").id;
            let release = formation.release.expect("a release of a formation").id;
            let Ok(now) = retried(|| self.controller.formation(&app, &release)).await else { continue };
            self.reconcile(&app, &release, now.as_ref()).await;
            let Some(request) = now.and_then(|formation| formation.pending_scale_request) else { continue };
            if let Some(error) = self.stuck.take() {
                let event = ScaleRequestEvent { request, error };
                let _ = retried(|| self.controller.explain_scale(&event)).await;
            } else if handled.insert(request.id.clone()) && self.is_met(&app, &release, &request) {
                let request = ScaleRequest { state: ScaleRequestState::Complete, ..request };
                let _ = retried(|| self.controller.put_scale(&request)).await;
            }
        }
    }

    async fn reconcile(&mut self, app: &str, release: &str, formation: Option<&ExpandedFormation>) {
        let key = |kind: &str| (app.to_owned(), release.to_owned(), kind.to_owned());
        let desired = formation.map(|formation| formation.processes.clone()).unwrap_or_default();
        for (kind, count) in &desired {
            for _ in self.jobs.entry(key(kind)).or_default().len()..usize::try_from(*count).unwrap_or_default() {
                self.start(app, release, kind).await;
            }
        }
        let ours: Vec<_> = self.jobs.keys().filter(|group| (&*group.0, &*group.1) == (app, release)).cloned().collect();
        for group in ours {
            let desired = usize::try_from(desired.get(&group.2).copied().unwrap_or_default()).unwrap_or_default();
            while self.jobs[&group].len() > desired {
                let job = self.jobs.get_mut(&group).and_then(Vec::pop).expect("there are more");
                self.report(&Job { state: Some(JobState::Down), ..job }).await;
            }
        }
    }

    async fn start(&mut self, app: &str, release: &str, kind: &str) {
        // As often as the scheduler would before it waits longer.
        for restarts in 0..8 {
            let uuid = Uuid::new_v4().to_string();
            let job = Job {
                id: format!("host-{uuid}"),
                uuid,
                app_id: app.to_owned(),
                release_id: release.to_owned(),
                kind: kind.to_owned(),
                restarts: Some(restarts),
                ..Job::default()
            };
            match (self.behavior)(release, &job) {
                StartResult::Up => {
                    let job = Job { state: Some(JobState::Up), ..job };
                    self.report(&job).await;
                    return self.jobs.entry((app.into(), release.into(), kind.into())).or_default().push(job);
                }
                StartResult::Down(host_error) => {
                    let exit_status = host_error.is_none().then_some(1);
                    self.report(&Job { state: Some(JobState::Down), host_error, exit_status, ..job }).await;
                }
                StartResult::Stuck(reason) => return self.stuck = Some(reason),
                StartResult::Pending(reason) => {
                    self.report(&Job { state: Some(JobState::Pending), host_error: Some(reason), ..job }).await;
                    return;
                }
            }
        }
    }

    async fn report(&self, job: &Job) {
        retried(|| self.controller.put_job(job)).await.expect("report a job");
        let state = job.state.expect("a state");
        self.done.lock().expect("no panic").push((state, job.release_id.clone(), job.kind.clone()));
    }

    fn is_met(&self, app: &str, release: &str, request: &ScaleRequest) -> bool {
        let up = |kind: &str| self.jobs.get(&(app.to_owned(), release.to_owned(), kind.to_owned())).map_or(0, Vec::len);
        let desired = request.new_processes.iter().flatten();
        desired.into_iter().all(|(kind, count)| usize::try_from(*count).is_ok_and(|count| up(kind) == count))
    }
}

/// Retries a request while the controller is unavailable.
pub(crate) async fn retried<T: Debug, F>(request: impl FnMut() -> F) -> Result<T, ClientError>
where
    F: Future<Output = Result<T, ClientError>>,
{
    let backoff = flynn_tasks::Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
    flynn_tasks::retry(backoff, wait_timeout(), &CancellationToken::new(), ClientError::is_retryable, request).await
}
