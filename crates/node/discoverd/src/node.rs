//! One node: its components, its status, and how it forwards reads and writes to the leader.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use flynn_types::discoverd::Instance;
use flynn_types::error::ApiError;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::cluster::{JoinRequests, handle_announce};
use crate::config::Config;
use crate::consensus::{Consensus, ConsensusView, Member, WriteError};
use crate::liveness::{Batcher, Leases};
use crate::peer::{
    CallError, Contacts, Envelope, Heartbeat, HeartbeatOutcome, Message, Reply, Request, Transport, WriteReply,
};
use crate::registry::{Command, CommandResult, Reply as Outcome};
use crate::replica::Replica;

/// The timeout for forwarding to the leader. Below the clients' timeout of 5 s.
const FORWARD_TIMEOUT: Duration = Duration::from_millis(4500);
/// How long a forwarded write waits until the local replica has applied it.
const LOCAL_APPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long another node's report of the leader is used.
const LEADER_HINT_TTL: Duration = Duration::from_secs(3);
/// Requests are relayed through another node if the leader has not responded for this long.
const RELAY_THRESHOLD: Duration = Duration::from_secs(2);
/// How often a waiting request retries while the status does not change.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct Node {
    pub(crate) config: Config,
    pub(crate) replica: Arc<Replica>,
    pub(crate) contacts: Arc<Contacts>,
    pub(crate) transport: Transport,
    pub(crate) join_requests: JoinRequests,
    pub(crate) batcher: Batcher,
    pub(crate) status: watch::Sender<Status>,
    /// Whether the replica has caught up with the cluster once since the start: before that, what it shows may be older
    /// than what clients have seen here before.
    pub(crate) ready: watch::Sender<bool>,
    /// Set at shutdown. All further requests are refused.
    pub(crate) closing: AtomicBool,
    /// Cancelled to close the listeners.
    pub(crate) accepting: CancellationToken,
    consensus: ArcSwapOption<Consensus>,
    leases: Mutex<Leases>,
}

/// The node's current state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Status {
    pub(crate) view: ConsensusView,
    /// The leader, while its messages arrive. `None` on a leader that has lost its quorum.
    pub(crate) leader: Option<(u64, SocketAddr)>,
    /// Whether this node leads and a quorum follows it.
    pub(crate) is_leader: bool,
    /// Why the store does not work.
    pub(crate) store_error: Option<String>,
}

impl Node {
    pub(crate) fn new(config: Config, batcher: Batcher) -> Self {
        let contacts = Arc::new(Contacts::default());
        let transport = Transport::new(config.advertise, contacts.clone());
        Self {
            replica: Replica::new(),
            join_requests: JoinRequests::default(),
            batcher,
            status: watch::Sender::default(),
            ready: watch::Sender::new(false),
            closing: AtomicBool::new(false),
            accepting: CancellationToken::new(),
            consensus: ArcSwapOption::empty(),
            leases: Mutex::new(Leases::new(config.timing.ttl)),
            contacts,
            transport,
            config,
        }
    }

    pub(crate) fn consensus(&self) -> Option<Arc<Consensus>> {
        self.consensus.load_full()
    }

    pub(crate) fn set_consensus(&self, consensus: Option<Arc<Consensus>>) {
        self.consensus.store(consensus);
        self.refresh(None);
    }

    pub(crate) fn leases(&self) -> MutexGuard<'_, Leases> {
        self.leases.lock()
    }

    pub(crate) fn member(&self) -> Member {
        Member { addr: self.config.advertise.to_string(), host: self.config.host_id.clone() }
    }

    pub(crate) fn is_self(&self, node: u64) -> bool {
        self.status.borrow().view.node == node
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Acquire)
    }

    /// Recomputes the status. The outer `None` of `store_error` keeps the current value.
    pub(crate) fn refresh(&self, store_error: Option<Option<String>>) {
        let consensus = self.consensus();
        let view = consensus.as_ref().map(|c| c.view());
        self.status.send_if_modified(|status| {
            let new = Status {
                is_leader: view.as_ref().is_some_and(|v| self.has_quorum(v)),
                leader: view.as_ref().and_then(|v| self.leader_of(v)),
                store_error: store_error.unwrap_or_else(|| status.store_error.clone()),
                // While the store is closed, keep the last view.
                view: view.unwrap_or_else(|| ConsensusView { is_leader: false, leader: None, ..status.view.clone() }),
            };
            let changed = *status != new;
            if status.leader != new.leader {
                match new.leader {
                    Some((_, addr)) => {
                        tracing::info!(%addr, leads = new.is_leader, term = new.view.term, "the cluster has a leader")
                    }
                    None => tracing::warn!("no leader is known"),
                }
            }
            *status = new;
            changed
        });
    }

    /// Returns how long leadership is assumed without contact. Followers may elect another leader somewhat earlier.
    /// Heartbeats that the old leader acknowledges meanwhile do no harm, because the new one restarts all leases.
    fn leader_lease(&self) -> Duration {
        2 * self.config.timing.election.1
    }

    fn has_quorum(&self, view: &ConsensusView) -> bool {
        let leader_lease = self.leader_lease();
        let follows = |id: &&u64| {
            **id == view.node || self.contacts.last_response(**id).is_some_and(|at| at.elapsed() < leader_lease)
        };
        view.is_leader && view.voters.iter().filter(follows).count() * 2 > view.voters.len()
    }

    fn leader_of(&self, view: &ConsensusView) -> Option<(u64, SocketAddr)> {
        if view.is_leader {
            return self.has_quorum(view).then_some((view.node, self.config.advertise));
        }
        let leader = view.leader?;
        if self.contacts.since_leader_contact(leader)? > self.leader_lease() {
            return None;
        }
        let member = || view.members.get(&leader).and_then(|m| m.addr.parse().ok());
        Some((leader, self.contacts.addr(leader).or_else(member)?))
    }

    /// Returns the leader, or else the one that another node reported recently.
    pub(crate) fn leader(&self) -> Option<(u64, SocketAddr)> {
        let (leader, is_leader) = {
            let status = self.status.borrow();
            (status.leader, status.view.is_leader)
        };
        leader.or_else(|| if is_leader { None } else { self.contacts.leader_hint(LEADER_HINT_TTL) })
    }

    /// Waits until the status changes, at most for [`POLL_INTERVAL`] or until `deadline`.
    async fn wait_for_status_change(&self, deadline: Instant) {
        let mut status = self.status.subscribe();
        let _ = tokio::time::timeout_at(deadline.min(Instant::now() + POLL_INTERVAL), status.changed()).await;
    }

    fn no_leader(&self) -> ApiError {
        let store_error = self.status.borrow().store_error.clone();
        match store_error {
            Some(reason) => ApiError::unavailable(format!("discoverd: the store of this node failed: {reason}")),
            None => ApiError::unavailable("discoverd: no known leader"),
        }
    }

    /// Commits a command through the leader, then waits until the local replica has applied it.
    pub(crate) async fn write(&self, command: Command) -> Result<Outcome, ApiError> {
        let deadline = Instant::now() + self.config.timing.leader_timeout;
        loop {
            let leader = self.leader();
            let lost = match leader {
                Some((id, _)) if self.is_self(id) => {
                    match self.unless_deposed(id, self.write_as_leader(command.clone())).await {
                        WriteReply::Decided { outcome, .. } => return Ok(outcome),
                        WriteReply::NotLeader => None,
                        WriteReply::Lost(reason) => Some(reason),
                    }
                }
                Some((id, addr)) => {
                    let request = Request::Write(command.clone());
                    let call = async {
                        match self.call_leader(id, addr, request, FORWARD_TIMEOUT).await {
                            Ok(Reply::Write(reply)) => reply,
                            Ok(_) => WriteReply::NotLeader,
                            Err(err) if err.is_refusal() => WriteReply::NotLeader,
                            Err(err) => WriteReply::Lost(err.to_string()),
                        }
                    };
                    match self.unless_deposed(id, call).await {
                        WriteReply::Decided { index, outcome } => {
                            self.wait_until_applied(index, LOCAL_APPLY_TIMEOUT).await;
                            return Ok(outcome);
                        }
                        WriteReply::NotLeader => None,
                        WriteReply::Lost(reason) => Some(reason),
                    }
                }
                None => None,
            };
            if let Some(reason) = lost
                && (!command.is_idempotent() || Instant::now() >= deadline)
            {
                return Err(ApiError::unavailable(format!(
                    "discoverd: the write may or may not have been applied: {reason}"
                )));
            }
            if Instant::now() >= deadline {
                return Err(self.no_leader());
            }
            self.wait_for_status_change(deadline).await;
        }
    }

    /// Waits for a write. Reports it as lost as soon as this node stops following `leader`, which may be stopped or
    /// partitioned.
    async fn unless_deposed(&self, leader: u64, write: impl Future<Output = WriteReply>) -> WriteReply {
        let mut status = self.status.subscribe();
        if status.borrow_and_update().leader.is_none_or(|(id, _)| id != leader) {
            return write.await; // the leader is only a hint
        }
        tokio::select! {
            reply = write => reply,
            _ = status.wait_for(|s| s.leader.is_none_or(|(id, _)| id != leader)) => {
                WriteReply::Lost("the leader does not answer".to_owned())
            }
        }
    }

    /// Writes as the leader.
    pub(crate) async fn write_as_leader(&self, command: Command) -> WriteReply {
        let Some(consensus) = self.consensus() else { return WriteReply::NotLeader };
        let registration = match &command {
            Command::AddInstance { service, instance } => {
                if let Some(index) = self.renew_unchanged(service, instance) {
                    return WriteReply::Decided { index, outcome: Ok(CommandResult::Done) };
                }
                Some((service.clone(), instance.id.clone()))
            }
            _ => None,
        };
        match consensus.write(command).await {
            Ok((index, outcome)) => {
                if let Some((service, id)) = registration
                    && outcome.is_ok()
                {
                    self.leases().renew(&service, &id, index, Instant::now());
                }
                WriteReply::Decided { index, outcome }
            }
            Err(WriteError::NotLeader) => WriteReply::NotLeader,
            Err(WriteError::Lost(reason)) => WriteReply::Lost(reason),
        }
    }

    /// Treats an unchanged registration as a heartbeat. Returns its epoch if the lease was renewed.
    fn renew_unchanged(&self, service: &str, instance: &Instance) -> Option<u64> {
        let epoch = self.replica.with(|s| s.registry.epoch_if_unchanged(service, instance))?;
        let heartbeat = Heartbeat { service: service.to_owned(), id: instance.id.clone(), epoch };
        (self.renew(&[heartbeat]) == [HeartbeatOutcome::Renewed]).then_some(epoch)
    }

    /// Renews leases as the leader.
    pub(crate) fn renew(&self, heartbeats: &[Heartbeat]) -> Vec<HeartbeatOutcome> {
        if !self.status.borrow().is_leader {
            return vec![HeartbeatOutcome::NotLeader; heartbeats.len()];
        }
        let now = Instant::now();
        self.replica.with(|state| {
            let mut leases = self.leases();
            let mut renew = |heartbeat: &Heartbeat| {
                let current = state.registry.epoch(&heartbeat.service, &heartbeat.id) == Some(heartbeat.epoch);
                if current && leases.renew(&heartbeat.service, &heartbeat.id, heartbeat.epoch, now) {
                    HeartbeatOutcome::Renewed
                } else {
                    HeartbeatOutcome::Stale
                }
            };
            heartbeats.iter().map(&mut renew).collect()
        })
    }

    /// Sends a heartbeat to the leader. Returns whether the lease was renewed.
    pub(crate) async fn heartbeat(&self, heartbeat: Heartbeat) -> bool {
        let outcome = match self.leader() {
            Some((id, _)) if self.is_self(id) => self.renew(std::slice::from_ref(&heartbeat)).pop(),
            Some(_) => self.batcher.heartbeat(heartbeat).await,
            None => None,
        };
        outcome == Some(HeartbeatOutcome::Renewed)
    }

    /// Waits until a read of the local replica shows every write that was acknowledged before.
    pub(crate) async fn linearize(&self) -> Result<(), ApiError> {
        let deadline = Instant::now() + self.config.timing.leader_timeout;
        while Instant::now() < deadline {
            if let Some(index) = self.read_index().await
                && self.wait_until_applied(index, deadline.saturating_duration_since(Instant::now())).await
            {
                return Ok(());
            }
            self.wait_for_status_change(deadline).await;
        }
        Err(self.no_leader())
    }

    pub(crate) async fn read_index(&self) -> Option<u64> {
        let (id, addr) = self.leader()?;
        if self.is_self(id) {
            return self.consensus()?.read_index().await.ok();
        }
        match self.call_leader(id, addr, Request::ReadIndex, FORWARD_TIMEOUT).await {
            Ok(Reply::ReadIndex(index)) => index,
            Ok(_) | Err(_) => None,
        }
    }

    async fn wait_until_applied(&self, index: u64, limit: Duration) -> bool {
        let mut applied = self.replica.applied();
        tokio::time::timeout(limit, applied.wait_for(|at| *at >= index)).await.is_ok()
    }

    /// Waits for the replica to have caught up once.
    pub(crate) async fn wait_until_ready(&self, limit: Duration) -> bool {
        let mut ready = self.ready.subscribe();
        tokio::time::timeout(limit, ready.wait_for(|ready| *ready)).await.is_ok()
    }

    /// Handles a message from another node.
    pub(crate) async fn handle_message(&self, envelope: Envelope) -> Reply {
        let Some(consensus) = self.consensus() else {
            return Reply::Unavailable("its store is not open".to_owned());
        };
        if envelope.to != 0 && envelope.to != consensus.node() {
            return Reply::WrongNode(consensus.node());
        }
        match envelope.message {
            Message::Raft(rpc) => {
                self.contacts.set_addr(envelope.from, envelope.from_addr);
                let is_leader = rpc.is_from_leader();
                let reply = consensus.serve(*rpc).await;
                if is_leader && reply.is_accepted() {
                    self.contacts.record_leader_contact(envelope.from);
                }
                Reply::Raft(Box::new(reply))
            }
            Message::Announce(announce) => Reply::Hello(handle_announce(self, &announce)),
            Message::Lead(request) => self.handle_as_leader(&consensus, request).await,
            Message::Relay { leader, request } => self.relay(&consensus, leader, request).await,
        }
    }

    async fn handle_as_leader(&self, consensus: &Consensus, request: Request) -> Reply {
        match request {
            Request::Beats(heartbeats) => Reply::Beats(self.renew(&heartbeats)),
            Request::Write(command) => Reply::Write(self.write_as_leader(command).await),
            Request::ReadIndex => Reply::ReadIndex(consensus.read_index().await.ok()),
        }
    }

    /// Sends a request to the leader. If the leader is unreachable, relays it through the node that reported that
    /// leader, because a partition may affect only two nodes.
    pub(crate) async fn call_leader(
        &self,
        leader: u64,
        addr: SocketAddr,
        request: Request,
        timeout: Duration,
    ) -> Result<Reply, CallError> {
        let relay_addr = self.contacts.relay_addr(leader, LEADER_HINT_TTL);
        let relayed = |relay| {
            let message = Message::Relay { leader, request: request.clone() };
            self.transport.call(0, relay, message, timeout)
        };
        let silent = self.contacts.last_response(leader).is_some_and(|at| at.elapsed() >= RELAY_THRESHOLD);
        match relay_addr {
            Some(relay) if silent => return relayed(relay).await,
            _ => {}
        }
        let direct = self.transport.call(leader, addr, Message::Lead(request.clone()), timeout).await;
        match (direct, relay_addr) {
            (Err(err), Some(relay)) if err.is_refusal() || request.is_idempotent() => relayed(relay).await,
            (direct, _) => direct,
        }
    }

    /// Forwards a request to the leader. Only a node that follows that leader does so, which prevents loops.
    async fn relay(&self, consensus: &Consensus, leader: u64, request: Request) -> Reply {
        let current = self.status.borrow().leader.filter(|(id, _)| *id == leader);
        match current {
            Some((id, _)) if self.is_self(id) => self.handle_as_leader(consensus, request).await,
            Some((id, addr)) => {
                match self.transport.call(id, addr, Message::Lead(request.clone()), FORWARD_TIMEOUT).await {
                    Ok(reply) => reply,
                    Err(err) if err.is_refusal() => Reply::Unavailable(err.to_string()),
                    Err(err) => request.lost(err.to_string()),
                }
            }
            None => Reply::Unavailable("it does not follow that leader".to_owned()),
        }
    }
}
