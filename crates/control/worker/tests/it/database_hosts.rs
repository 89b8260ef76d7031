//! Fake hosts and scheduler that run real database peers, each on its own volume, according to the formations.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path as FilePath, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::Path;
use axum::http::StatusCode;
use axum::routing::{post, put};
use axum::{Json, Router};
use flynn_controller_client::{Client as Controller, FeedEvent};
use flynn_discoverd::{Config, Discoverd};
use flynn_discoverd_client::Client as Discovery;
use flynn_postgres::{Account, PeerConfig, RunError, Settings, run};
use flynn_types::controller::{Job, JobState, Processes, ScaleRequest, ScaleRequestState};
use flynn_types::discoverd::Instance;
use flynn_types::host::Job as HostJob;
use serde_json::json;
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use crate::cluster::{retried, wait_timeout};

/// Service and process type of the peers.
pub(crate) const KIND: &str = "postgres";
const PASSWORD: &str = "secret";
/// A release with this in its environment does not start.
pub(crate) const BROKEN: &str = "BROKEN";

/// An address that no other test of this moment uses.
fn address(last: u8) -> Ipv4Addr {
    let [.., high, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, 144 + high % 100, low, last)
}

/// Discovery, and the directory of the volumes.
pub(crate) struct Machines {
    pub(crate) discovery: Discovery,
    volumes: tempfile::TempDir,
    _discoverd: Discoverd,
    _store: tempfile::TempDir,
    _leader: AbortOnDropHandle<()>,
    port: u16,
    /// One-off jobs: peers beside those of the formations.
    one_off_jobs: Mutex<Vec<Node>>,
}

impl Machines {
    pub(crate) async fn new() -> Self {
        let store = tempfile::tempdir().expect("a folder");
        let listener = TcpListener::bind((address(250), 0)).await.expect("bind");
        let addr = listener.local_addr().expect("an address");
        let config = Config { register: false, ..Config::new("h1", addr, store.path().join("raft.redb"), vec![]) };
        let discoverd = Discoverd::start(config, vec![listener]).await.expect("discoverd");
        let discovery = Discovery::from_list(&addr.to_string()).expect("an address");
        let volumes = tempfile::tempdir().expect("a folder");
        open_to_all(volumes.path());
        let listener = TcpListener::bind((address(251), 0)).await.expect("bind");
        let port = listener.local_addr().expect("an address").port();
        let leader = AbortOnDropHandle::new(tokio::spawn(proxy_to_leader(listener, discovery.clone())));
        Self {
            discovery,
            volumes,
            _discoverd: discoverd,
            _store: store,
            _leader: leader,
            port,
            one_off_jobs: Mutex::default(),
        }
    }

    /// Returns options that connect to the current leader, like `leader.postgres.discoverd`.
    pub(crate) fn leader(&self) -> PgConnectOptions {
        let options = PgConnectOptions::new_without_pgpass().host(&address(251).to_string()).port(self.port);
        options.ssl_mode(PgSslMode::Disable).username("flynn").password(PASSWORD).database("postgres")
    }

    /// Serves the part of the host API that the controller needs for one-off jobs.
    pub(crate) async fn run_one_off_jobs(self: &Arc<Self>) -> AbortOnDropHandle<()> {
        let listener = TcpListener::bind((address(252), 0)).await.expect("bind");
        let addr = listener.local_addr().expect("an address").to_string();
        let host = Instance::new("http", &addr, [("id".to_owned(), "host".to_owned())].into());
        let machines = Arc::clone(self);
        let add = move |Path(id): Path<String>, Json(job): Json<HostJob>| async move {
            if job.config.env.contains_key(BROKEN) {
                return (
                    StatusCode::INTERNAL_SERVER_ERROR,
                    Json(json!({ "code": "unknown", "message": "no such file" })),
                );
            }
            let volume = machines.volumes.path().join(&job.config.volumes[0].volume);
            let last = 200 + u8::try_from(machines.one_off_jobs.lock().expect("no panic").len()).expect("few");
            let node = machines.start(&volume, last, &id, &job.config.env["FLYNN_RELEASE_ID"], "", true).await;
            machines.one_off_jobs.lock().expect("no panic").push(node);
            (StatusCode::OK, Json(json!({})))
        };
        let volume = || async { Json(json!({ "id": Uuid::new_v4() })) };
        let router =
            Router::new().route("/host/jobs/{id}", put(add)).route("/storage/providers/default/volumes", post(volume));
        let discovery = self.discovery.clone();
        let registration = host;
        AbortOnDropHandle::new(tokio::spawn(async move {
            let _registration = discovery.register("flynn-host", registration);
            axum::serve(listener, router).await.expect("serve");
        }))
    }

    /// Starts a peer on a volume, as a job of a release and a type.
    async fn start(&self, volume: &FilePath, last: u8, id: &str, release: &str, kind: &str, singleton: bool) -> Node {
        let ip = IpAddr::V4(address(last));
        let meta = [("FLYNN_RELEASE_ID", release), ("FLYNN_PROCESS_TYPE", kind), ("FLYNN_JOB_ID", id)];
        let meta = meta.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let instance = Instance::new("tcp", &format!("{ip}:5432"), meta);
        let config = PeerConfig {
            settings: Settings {
                volume: volume.to_owned(),
                listen: ip,
                port: 5432,
                password: PASSWORD.into(),
                account: Account::of_server().expect("the account of the server"),
                certificate: None,
                size: flynn_postgres::ServerSize::Standard,
            },
            quotas: flynn_postgres::Quotas::for_memory(1 << 30),
            membership: flynn_sirenia::Membership {
                service: KIND.to_owned(),
                singleton,
                discovery: self.discovery.clone(),
                instance: instance.clone(),
                version: "test".to_owned(),
                linger: Duration::from_secs(60),
            },
        };
        let listener = TcpListener::bind((ip, 5433)).await.expect("bind the peer's API");
        let stop = CancellationToken::new();
        let task = tokio::spawn(run(config, listener, stop.clone()));
        let registered = async {
            while !self.is_registered(&instance).await {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(wait_timeout(), registered).await.expect("a peer registers in time");
        Node { id: id.to_owned(), instance, volume: volume.to_owned(), stop, task }
    }

    async fn is_registered(&self, instance: &Instance) -> bool {
        let instances = self.discovery.instances(KIND).await.unwrap_or_default();
        instances.iter().any(|other| other.addr == instance.addr)
    }
}

/// The server's user has to get to its volume.
fn open_to_all(directory: &FilePath) {
    use std::os::unix::fs::PermissionsExt as _;
    std::fs::set_permissions(directory, std::fs::Permissions::from_mode(0o755)).expect("open a folder to all");
}

/// Connects clients to the leader of the moment.
async fn proxy_to_leader(listener: TcpListener, discovery: Discovery) {
    while let Ok((mut client, _)) = listener.accept().await {
        let discovery = discovery.clone();
        tokio::spawn(async move {
            let Ok(Some(leader)) = discovery.leader(KIND).await else { return };
            let Ok(mut server) = TcpStream::connect(&leader.addr).await else { return };
            let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
        });
    }
}

/// A peer that runs.
struct Node {
    id: String,
    instance: Instance,
    volume: PathBuf,
    stop: CancellationToken,
    task: JoinHandle<Result<(), RunError>>,
}

impl Node {
    /// Stops the peer as its host would.
    async fn shut_down(self) {
        self.stop.cancel();
        let ended = tokio::time::timeout(wait_timeout(), self.task).await.expect("a peer ends in time");
        ended.expect("no panic").expect("a peer ends well");
    }
}

/// The jobs of a release: its peers, and the counts of other types.
#[derive(Default)]
struct Running {
    peers: Vec<Node>,
    others: BTreeMap<String, i64>,
}

/// Starts and stops peers to match an app's formations.
pub(crate) struct Hosts {
    machines: Arc<Machines>,
    app: String,
    singleton: bool,
    running: BTreeMap<String, Running>,
    desired: BTreeMap<String, (Processes, Option<ScaleRequest>)>,
    free: Vec<PathBuf>,
    /// How many peers have been started.
    started: u8,
    completed: BTreeSet<String>,
    /// Releases whose peers do not start.
    broken: BTreeSet<String>,
    /// Delivered to the controller in order, with retries.
    reports: mpsc::Sender<Report>,
    inbox: Option<mpsc::Receiver<Report>>,
}

enum Report {
    Job(Box<Job>),
    Scale(Box<ScaleRequest>),
}

impl Hosts {
    /// Peers of a first release, before there is a controller.
    pub(crate) async fn begin(machines: Arc<Machines>, app: &str, release: &str, count: u8) -> Self {
        let (reports, inbox) = mpsc::channel(1000);
        let mut hosts = Self {
            machines,
            app: app.to_owned(),
            singleton: count == 1,
            running: BTreeMap::new(),
            desired: BTreeMap::new(),
            free: Vec::new(),
            started: 0,
            completed: BTreeSet::new(),
            broken: BTreeSet::new(),
            reports,
            inbox: Some(inbox),
        };
        for _ in 0..count {
            let volume = hosts.machines.volumes.path().join(hosts.started.to_string());
            hosts.start(release, &volume).await;
        }
        hosts
    }

    /// Follows the formations, until it is dropped.
    pub(crate) async fn run(mut self, controller: Controller) {
        let inbox = self.inbox.take().expect("it runs once");
        let _reporting = AbortOnDropHandle::new(tokio::spawn(report(controller.clone(), inbox)));
        let mut feed = controller.formations();
        loop {
            let FeedEvent::Item(formation) = feed.next().await else { continue };
            let (Some(app), Some(release)) = (formation.app, formation.release) else { continue };
            if app.id != self.app {
                continue;
            }
            if release.env.contains_key(BROKEN) {
                self.broken.insert(release.id.clone());
            }
            self.desired.insert(release.id, (formation.processes, formation.pending_scale_request));
            // Stop surplus peers first: the missing ones need their volumes.
            for (release, (counts, _)) in self.desired.clone() {
                self.stop_surplus(&release, counts.get(KIND).copied().unwrap_or_default()).await;
            }
            for (release, (counts, request)) in self.desired.clone() {
                self.reconcile(&release, &counts).await;
                self.complete_if_met(&release, &counts, request).await;
            }
        }
    }

    async fn start(&mut self, release: &str, volume: &FilePath) {
        self.started += 1;
        let id = format!("host-{}", Uuid::new_v4());
        let node = self.machines.start(volume, self.started, &id, release, KIND, self.singleton).await;
        self.report(&node.id, release, JobState::Up, 0).await;
        self.running.entry(release.to_owned()).or_default().peers.push(node);
    }

    async fn report(&self, id: &str, release: &str, state: JobState, restarts: i32) {
        let job = Job {
            id: id.to_owned(),
            uuid: id.split_once('-').expect("of a host").1.to_owned(),
            app_id: self.app.clone(),
            release_id: release.to_owned(),
            kind: KIND.to_owned(),
            state: Some(state),
            restarts: Some(restarts),
            ..Job::default()
        };
        self.reports.send(Report::Job(Box::new(job))).await.expect("it reports");
    }

    /// Those that have left their cluster go first, then the newest.
    async fn stop_surplus(&mut self, release: &str, desired: i64) {
        let desired = usize::try_from(desired).expect("a count");
        while self.running.get(release).is_some_and(|running| running.peers.len() > desired) {
            let registered = self.machines.discovery.instances(KIND).await.expect("discovery");
            let peers = &mut self.running.get_mut(release).expect("it runs").peers;
            let has_left = |node: &Node| registered.iter().all(|other| other.addr != node.instance.addr);
            let index = peers.iter().position(has_left).unwrap_or(peers.len() - 1);
            let node = peers.remove(index);
            let id = node.id.clone();
            let volume = node.volume.clone();
            node.shut_down().await;
            self.free.push(volume);
            self.report(&id, release, JobState::Down, 0).await;
        }
    }

    async fn reconcile(&mut self, release: &str, counts: &Processes) {
        let desired = usize::try_from(counts.get(KIND).copied().unwrap_or_default()).expect("a count");
        while self.running.entry(release.to_owned()).or_default().peers.len() < desired {
            if self.broken.contains(release) {
                for restarts in 0..8 {
                    let id = format!("host-{}", Uuid::new_v4());
                    self.report(&id, release, JobState::Down, restarts).await;
                }
                return;
            }
            // There are as many volumes as peers: a job without one waits.
            let Some(volume) = self.free.pop() else { return };
            self.start(release, &volume).await;
        }
        let others = counts.iter().filter(|(kind, _)| *kind != KIND).map(|(kind, count)| (kind.clone(), *count));
        self.running.entry(release.to_owned()).or_default().others = others.collect();
    }

    async fn complete_if_met(&mut self, release: &str, counts: &Processes, request: Option<ScaleRequest>) {
        let peers = self.running.get(release).map_or(0, |running| running.peers.len());
        let is_met = i64::try_from(peers).ok() == Some(counts.get(KIND).copied().unwrap_or_default());
        let Some(request) = request.filter(|_| is_met) else { return };
        if self.completed.insert(request.id.clone()) {
            let request = ScaleRequest { state: ScaleRequestState::Complete, ..request };
            self.reports.send(Report::Scale(Box::new(request))).await.expect("it reports");
        }
    }
}

async fn report(controller: Controller, mut inbox: mpsc::Receiver<Report>) {
    while let Some(report) = inbox.recv().await {
        let result = match &report {
            Report::Job(job) => retried(|| controller.put_job(job)).await,
            Report::Scale(request) => retried(|| controller.put_scale(request)).await,
        };
        result.expect("the controller takes a report");
    }
}
