//! Starts and stops the tasks of a node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use flynn_types::discoverd::{Instance, LeaderType};
use futures_util::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::cluster::{join, reconcile_membership};
use crate::config::Config;
use crate::consensus::{Consensus, OpenError, OpenMode};
use crate::http::serve;
use crate::liveness::{Batcher, expire};
use crate::node::Node;
use crate::registry::Command;
use crate::replica::RegistryHandle;

/// The service under which nodes register.
const SERVICE_NAME: &str = "discoverd";
/// Pause between two attempts to open a store that failed.
const REOPEN_RETRY_DELAY: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long connections may take to close at shutdown.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// A running node. Clones are the same node; it runs until [`Discoverd::shutdown`].
#[derive(Clone)]
pub struct Discoverd {
    node: Arc<Node>,
    leader: watch::Receiver<Option<std::net::SocketAddr>>,
    tasks: TaskTracker,
    stop: CancellationToken,
    /// Cancelled once the store is closed after `POST /shutdown`, too.
    stopped: CancellationToken,
}

/// Why a node could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("a discoverd node needs a host id")]
    NoHostId,
    #[error("{0} cannot be advertised to other nodes")]
    Advertise(std::net::SocketAddr),
    /// A newer version of the program has written the store.
    #[error("{0}")]
    Store(String),
}

impl Discoverd {
    /// Starts a node and serves on `listeners` at once. It does not wait for a leader, nor for the store: one that
    /// cannot be opened now (full disk, still held by the previous process) is retried indefinitely.
    pub fn start(config: Config, listeners: Vec<TcpListener>) -> BoxFuture<'static, Result<Self, StartError>> {
        // Boxed, so that only this crate compiles Raft and the server. See `profile.dev` in the workspace's Cargo.toml.
        Box::pin(Self::start_tasks(config, listeners))
    }

    async fn start_tasks(config: Config, listeners: Vec<TcpListener>) -> Result<Self, StartError> {
        if config.host_id.is_empty() {
            return Err(StartError::NoHostId);
        }
        if config.advertise.ip().is_unspecified() || config.advertise.port() == 0 {
            return Err(StartError::Advertise(config.advertise));
        }
        let register = config.register;
        let (batcher, heartbeats) = Batcher::new();
        let node = Arc::new(Node::new(config, batcher));
        let first = match open(&node, OpenMode::InPlace).await {
            Ok(consensus) => Some(consensus),
            Err(err @ OpenError::Newer { .. }) => return Err(StartError::Store(err.to_string())),
            Err(_) => None, // logged; `supervise` retries
        };
        let (leader_sender, leader) = watch::channel(None);
        let discoverd = Self {
            node: node.clone(),
            leader,
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
            stopped: CancellationToken::new(),
        };
        discoverd.tasks.spawn(supervise(node.clone(), first, discoverd.stop.clone(), discoverd.stopped.clone()));
        discoverd.spawn(publish_leader(node.clone(), leader_sender));
        discoverd.spawn(catch_up(node.clone()));
        discoverd.spawn(join(node.clone()));
        discoverd.spawn(reconcile_membership(node.clone()));
        discoverd.spawn(expire(node.clone()));
        discoverd.spawn(Batcher::run(node.clone(), heartbeats));
        if register {
            discoverd.spawn(register_self(node));
        }
        for listener in listeners {
            discoverd.listen(listener);
        }
        Ok(discoverd)
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        let stopped = self.stopped.clone();
        self.tasks.spawn(async move {
            tokio::select! {
                () = task => {}
                () = stop.cancelled() => {}
                () = stopped.cancelled() => {}
            }
        });
    }

    /// Serves on one more listener, for example on the bridge address once there is one.
    ///
    /// The advertised address and loopback serve all routes. Other addresses face containers: they lack the routes that
    /// affect Raft, and trust only some clients ([`Config::trust`]).
    pub fn listen(&self, listener: TcpListener) {
        self.tasks.spawn(serve(self.node.clone(), listener, self.stop.clone(), self.tasks.clone()));
    }

    /// Returns the local copy of the registry.
    pub fn registry(&self) -> RegistryHandle {
        RegistryHandle::new(self.node.replica.clone())
    }

    /// Returns the host ids of the members, or an empty set until this node is one. A learner that has been silent for
    /// a day ([`crate::Timing::forget_after`]) is missing until it joins again.
    pub fn hosts(&self) -> BTreeSet<String> {
        let status = self.node.status.borrow();
        let members = &status.view.members;
        let belongs = members.contains_key(&status.view.node);
        members.values().filter(|_| belongs).map(|member| member.host.clone()).collect()
    }

    /// Returns the host id of each member by its node id, or `None` while no leader is known.
    pub fn members(&self) -> Option<BTreeMap<u64, String>> {
        let has_leader = self.node.status.borrow().leader.is_some();
        has_leader.then(|| self.stored_members())
    }

    /// Like [`Self::members`], from this node's disk.
    pub fn stored_members(&self) -> BTreeMap<u64, String> {
        self.node.status.borrow().view.members.iter().map(|(id, member)| (*id, member.host.clone())).collect()
    }

    /// Returns the id that this node's store has.
    pub fn node_id(&self) -> u64 {
        self.node.status.borrow().view.node
    }

    /// Whether a majority may still need this node's vote.
    pub fn votes(&self) -> bool {
        let status = self.node.status.borrow();
        status.leader.is_some() && (status.view.changing || status.view.voters.contains(&status.view.node))
    }

    /// Returns the members' addresses. They come from this node's disk, so they need no leader.
    pub fn member_addresses(&self) -> Vec<std::net::SocketAddr> {
        self.node.status.borrow().view.members.values().filter_map(|member| member.addr.parse().ok()).collect()
    }

    /// Returns the addresses of the members whose registration has expired.
    pub fn silent_member_addresses(&self) -> Vec<std::net::SocketAddr> {
        let registered = self.registry().instances(SERVICE_NAME);
        let mut addresses = self.member_addresses();
        addresses.retain(|address| registered.iter().all(|instance| instance.addr.parse() != Ok(*address)));
        addresses
    }

    /// Returns the addresses of members, of former members, and of the nodes that try to join.
    pub fn known_addresses(&self) -> BTreeSet<std::net::SocketAddr> {
        let mut addresses = self.node.contacts.announce_targets();
        addresses.extend(self.member_addresses());
        addresses
    }

    /// Announces this node to a peer's own address, instead of another address of that peer's machine.
    pub fn replace_peer(&self, alias: std::net::SocketAddr, peer: std::net::SocketAddr) {
        self.node.contacts.remove_seed_addr(alias);
        self.node.contacts.add_seed_addrs([peer]);
    }

    /// Returns the id of the cluster, once this node has received it.
    pub fn cluster_id(&self) -> Option<String> {
        self.node.replica.with(|s| s.registry.cluster().map(str::to_owned))
    }

    /// The Raft leader's address while one is known: the cluster is usable.
    pub fn leader_addr(&self) -> watch::Receiver<Option<std::net::SocketAddr>> {
        self.leader.clone()
    }

    /// Returns why the store does not work at the moment (for the daemon's own health).
    pub fn store_error(&self) -> Option<String> {
        self.node.status.borrow().store_error.clone()
    }

    /// Waits until the node has stopped, by [`Self::shutdown`] or because a client sent `POST /shutdown`.
    pub async fn wait_until_stopped(&self) {
        self.stopped.cancelled().await;
    }

    /// Ends streams and listeners, writes what is queued, and closes the store: when this returns, another process can
    /// open it. The registration in the service `discoverd` stays, since a restart follows in most cases.
    pub async fn shutdown(&self) {
        self.node.closing.store(true, Ordering::Release);
        self.node.accepting.cancel();
        self.node.replica.close();
        self.stop.cancel();
        self.tasks.close();
        if tokio::time::timeout(SHUTDOWN_GRACE_PERIOD + Duration::from_secs(20), self.tasks.wait()).await.is_err() {
            tracing::error!(tasks = self.tasks.len(), "some discoverd tasks did not stop in time");
        }
    }
}

/// Opens the store and starts the Raft node on it.
async fn open(node: &Arc<Node>, mode: OpenMode) -> Result<Arc<Consensus>, OpenError> {
    let config = &node.config;
    let replica = node.replica.clone();
    let transport = node.transport.clone();
    let opened = Consensus::open(&config.store, mode, &config.timing, replica, transport).await;
    match &opened {
        Ok(consensus) => {
            node.set_consensus(Some(consensus.clone()));
            node.refresh(Some(None));
        }
        Err(err) => {
            let source = std::error::Error::source(err).map(|s| format!(": {s}")).unwrap_or_default();
            let text = format!("{err}{source}");
            tracing::error!(err = text, "the store cannot be opened, trying again");
            node.refresh(Some(Some(text)));
        }
    }
    opened
}

/// Keeps a Raft node running and the status up to date. After a disk error, it closes the store and reopens it until
/// that succeeds.
async fn supervise(
    node: Arc<Node>,
    mut first: Option<Arc<Consensus>>,
    stop: CancellationToken,
    stopped: CancellationToken,
) {
    let stopping = || stop.is_cancelled() || node.is_closing();
    let mut mode = OpenMode::InPlace;
    while !stopping() {
        let opened = match first.take() {
            Some(consensus) => Ok(consensus),
            None => open(&node, mode).await,
        };
        if let Ok(consensus) = opened {
            let failure = monitor(&node, &consensus, &stop).await;
            node.set_consensus(None);
            mode = consensus.close().await;
            if let Some(failure) = failure {
                tracing::error!(err = failure, "the raft node stopped, its store is opened again");
                node.refresh(Some(Some(failure)));
            }
        }
        if !stopping() {
            let _ = tokio::time::timeout(REOPEN_RETRY_DELAY, stop.cancelled()).await;
        }
    }
    node.replica.close();
    stopped.cancel();
}

/// Refreshes the status until the Raft node fails or shuts down. Returns the failure, if any.
async fn monitor(node: &Node, consensus: &Consensus, stop: &CancellationToken) -> Option<String> {
    let mut changes = consensus.changes();
    loop {
        node.refresh(None);
        let (failure, alone) = {
            let view = &node.status.borrow().view;
            (view.failure.clone(), view.is_alone())
        };
        if failure.is_some() || node.is_closing() || stop.is_cancelled() {
            return failure.filter(|_| !node.is_closing() && !stop.is_cancelled());
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() {
                node.refresh(None);
                return Some(node.status.borrow().view.failure.clone().unwrap_or_else(|| "the raft core ended".to_owned()));
            },
            () = tokio::time::sleep(POLL_INTERVAL), if !alone => {}
            () = stop.cancelled() => {}
            () = node.accepting.cancelled() => {}
        }
    }
}

async fn publish_leader(node: Arc<Node>, sender: watch::Sender<Option<std::net::SocketAddr>>) {
    let mut status = node.status.subscribe();
    loop {
        let leader = status.borrow_and_update().leader.map(|(_, addr)| addr);
        sender.send_if_modified(|current| {
            let changed = *current != leader;
            *current = leader;
            changed
        });
        if status.changed().await.is_err() {
            return;
        }
    }
}

/// Declares the replica ready once it shows everything that was written before the start.
async fn catch_up(node: Arc<Node>) {
    while node.linearize().await.is_err() {}
    node.ready.send_replace(true);
}

/// Keeps this node's instance in the service `discoverd`.
async fn register_self(node: Arc<Node>) {
    let instance = own_instance(&node);
    let interval = node.config.timing.ttl / 2;
    loop {
        let register = || {
            let service = SERVICE_NAME.to_owned();
            node.write(Command::AddInstance { service, instance: instance.clone() })
        };
        if register().await.is_ok_and(|outcome| outcome.is_err()) {
            let service = SERVICE_NAME.to_owned();
            let _ = node.write(Command::AddService { service, leader_type: LeaderType::Oldest }).await;
            let _ = register().await;
        }
        tokio::time::sleep(interval.mul_f64(0.6 + rand::random::<f64>() * 0.4)).await;
    }
}

fn own_instance(node: &Node) -> Instance {
    let meta = [("id".to_owned(), node.config.host_id.clone())].into();
    Instance::new("tcp", &node.config.advertise.to_string(), meta)
}

/// Shuts the node down at a client's request and returns the last index of its log.
pub(crate) async fn shut_down(node: &Node) -> u64 {
    if node.config.register {
        let removal = Command::RemoveInstance { service: SERVICE_NAME.to_owned(), id: own_instance(node).id };
        let _ = node.write(removal).await;
    }
    let last = node.consensus().map_or(0, |c| c.last_log_index());
    node.closing.store(true, Ordering::Release);
    node.accepting.cancel();
    node.replica.close();
    last
}
