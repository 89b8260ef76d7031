//! A simulated host. It serves the part of the host API that the scheduler uses, and registers in the real discovery: itself,
//! its router, each job's service, and its jobs' addresses for the network rules. Its jobs start and stop at once.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, put};
use axum::{Json, Router};
use flynn_discoverd_client::{Client, Registration};
use flynn_types::discoverd::{HOST_SERVICE, Instance};
use flynn_types::host::{ActiveJob, HostStatus, Job, JobEvent, JobEventKind, JobStatus, metadata};
use flynn_types::router::Backend;
use futures_util::stream;
use http::HeaderMap;
use parking_lot::Mutex;
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;

use super::routers::Routers;

/// The real host takes all of these addresses as its own. The third byte is the number of a simulated host.
pub(super) const NETWORK: &str = "10.77.0.0/16";
const API_PORT: u16 = 2113;

pub(super) struct SimulatedHost {
    number: usize,
    discoverd: Client,
    routers: Arc<Routers>,
    events: broadcast::Sender<JobEvent>,
    jobs: Mutex<BTreeMap<String, ActiveJob>>,
    started_jobs: AtomicUsize,
    /// By the id of their job.
    backends: Mutex<BTreeMap<String, (Backend, Registration)>>,
    /// By service.
    registrations: Mutex<BTreeMap<&'static str, Registration>>,
    power: CancellationToken,
}

type Host = State<Arc<SimulatedHost>>;

impl SimulatedHost {
    pub(super) async fn start(number: usize, discoverd: Client, routers: Arc<Routers>) -> anyhow::Result<Arc<Self>> {
        let host = Arc::new(Self {
            number,
            discoverd,
            routers,
            events: broadcast::Sender::new(256),
            jobs: Mutex::default(),
            started_jobs: AtomicUsize::new(0),
            backends: Mutex::default(),
            registrations: Mutex::default(),
            power: CancellationToken::new(),
        });

        let api = Router::new()
            .route("/host/status", get(status))
            .route("/host/jobs", get(list_jobs))
            .route("/host/jobs/{id}", put(start_job).delete(stop_job))
            .route("/host/jobs/{id}/discoverd-deregister", put(deregister_job))
            .route("/host/router/events", get(router_events))
            .route("/storage/volumes", get(list_volumes))
            .with_state(Arc::clone(&host));
        let listener = tokio::net::TcpListener::bind(host.instance(BTreeMap::new()).addr).await?;
        tokio::spawn(flynn_http::serve(listener, api, host.power.clone(), flynn_http::ServerOptions::default()));

        let meta = BTreeMap::from([("id".to_owned(), host.id()), ("tag:kind".to_owned(), "simulated".to_owned())]);
        for service in [HOST_SERVICE, "router-api", flynn_types::network::SERVICE] {
            let registration = host.discoverd.register(service, host.instance(meta.clone()));
            registration.registered().wait_for(|is_registered| *is_registered).await?;
            host.registrations.lock().insert(service, registration);
        }
        Ok(host)
    }

    fn id(&self) -> String {
        format!("simulated{}", self.number)
    }

    fn instance(&self, meta: BTreeMap<String, String>) -> Instance {
        Instance::new("tcp", &format!("10.77.{}.1:{API_PORT}", self.number), meta)
    }

    pub(super) fn job_count(&self) -> usize {
        self.jobs.lock().len()
    }

    /// Stops the API and all heartbeats.
    pub(super) fn lose_power(&self) {
        self.power.cancel();
        self.registrations.lock().clear();
        let backends = std::mem::take(&mut *self.backends.lock());
        backends.values().for_each(|(backend, _)| self.routers.remove(backend));
    }

    /// Sends a job's event, and publishes the addresses of all jobs as a daemon does.
    fn announce(&self, event: JobEventKind, job: ActiveJob) {
        let _ = self.events.send(JobEvent { event, job_id: job.job.id.clone(), job }); // there may be no subscribers

        let mut meta = BTreeMap::<String, String>::new();
        let jobs = self.jobs.lock();
        for job in jobs.values() {
            meta.entry(format!("app:{}", job.job.meta(metadata::APP))).or_default().extend([&*job.internal_ip, " "]);
        }
        let registrations = self.registrations.lock();
        if let Some(registration) = registrations.get(flynn_types::network::SERVICE) {
            registration.update(self.instance(meta));
        }
    }
}

async fn status(State(host): Host) -> Json<HostStatus> {
    Json(HostStatus { id: host.id(), ..HostStatus::default() })
}

async fn list_jobs(State(host): Host, headers: HeaderMap) -> Response {
    if !flynn_http::wants_events(&headers) {
        return Json(&*host.jobs.lock()).into_response();
    }
    flynn_http::sse(stream::unfold(host.events.subscribe(), |mut events| async {
        Some((Ok::<_, Infallible>(events.recv().await.ok()?), events))
    }))
}

async fn list_volumes(headers: HeaderMap) -> Response {
    if flynn_http::wants_events(&headers) {
        return flynn_http::sse(stream::pending::<Result<(), Infallible>>());
    }
    Json([(); 0]).into_response()
}

async fn router_events(State(host): Host, Query(query): Query<BTreeMap<String, String>>) -> Response {
    ([(http::header::CONTENT_TYPE, "text/event-stream")], host.routers.subscribe(&query["snapshot"])).into_response()
}

async fn start_job(State(host): Host, Json(job): Json<Job>) {
    let count = host.started_jobs.fetch_add(1, Ordering::Relaxed);
    let internal_ip = format!("10.77.{}.{}", host.number, 2 + count % 250);

    if let Some(service) = job.config.ports.iter().find_map(|port| port.service.as_ref()) {
        let backend = Backend {
            service: service.name.clone(),
            addr: format!("{internal_ip}:{}", 8000 + count),
            app: job.meta(metadata::APP_NAME).to_owned(),
            job_id: job.id.clone(),
        };
        let instance = Instance::new("tcp", &backend.addr, [("FLYNN_JOB_ID".to_owned(), job.id.clone())].into());
        host.routers.add(&backend);
        host.backends.lock().insert(job.id.clone(), (backend, host.discoverd.register(&service.name, instance)));
    }

    let now = chrono::Utc::now().into();
    let job = ActiveJob {
        job,
        host_id: host.id(),
        internal_ip,
        status: JobStatus::Running,
        created_at: now,
        started_at: now,
        ..ActiveJob::default()
    };
    host.jobs.lock().insert(job.job.id.clone(), job.clone());
    host.announce(JobEventKind::Start, job);
}

async fn deregister_job(State(host): Host, Path(id): Path<String>) {
    let Some((backend, registration)) = host.backends.lock().remove(&id) else { return };
    registration.deregister().await;
    host.routers.remove(&backend);
}

async fn stop_job(host: Host, Path(id): Path<String>) {
    deregister_job(host.clone(), Path(id.clone())).await;
    let Some(job) = host.jobs.lock().remove(&id) else { return };
    host.announce(JobEventKind::Stop, ActiveJob { status: JobStatus::Done, exit_status: Some(0), ..job });
}
