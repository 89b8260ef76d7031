//! Implements openraft's network traits on top of the peer transport.
//!
//! openraft gives up an append after one heartbeat, and sends it again. That is too short for a batch to a distant host, and
//! cancelling a request closes its connection, so each attempt would start from nothing. Appends therefore run in tasks of
//! their own, and a repeated append waits for the one that is under way.

use std::error::Error;
use std::fmt::Display;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use openraft::error::{Infallible, InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse, VoteRequest,
    VoteResponse,
};
use openraft::{LogId, Vote};
use serde::{Deserialize, Serialize};
use tokio::task::{JoinError, JoinHandle};

use super::{Member, TypeConfig};
use crate::peer::{CallError, Message, Reply, Transport};

/// A Raft message. Only this adapter reads its content.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Rpc {
    Append(AppendEntriesRequest<TypeConfig>),
    Vote(VoteRequest<u64>),
    Snapshot(InstallSnapshotRequest<TypeConfig>),
}

/// The reply to a Raft message.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RpcReply {
    Append(Result<AppendEntriesResponse<u64>, RaftError<u64>>),
    Vote(Result<VoteResponse<u64>, RaftError<u64>>),
    Snapshot(Result<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>>),
}

impl Rpc {
    /// Whether the sender claims to lead.
    pub(crate) fn is_from_leader(&self) -> bool {
        match self {
            Self::Append(_) | Self::Snapshot(_) => true,
            Self::Vote(_) => false,
        }
    }
}

impl RpcReply {
    /// Whether the receiver follows the sender.
    pub(crate) fn is_accepted(&self) -> bool {
        match self {
            Self::Append(reply) => reply.as_ref().is_ok_and(|r| !matches!(r, AppendEntriesResponse::HigherVote(_))),
            Self::Snapshot(reply) => reply.is_ok(),
            Self::Vote(_) => false,
        }
    }
}

/// How long replication to an unreachable node pauses.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Bounds the heartbeats that wait for a silent node.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(2);
/// A batch starts with a short timeout, so that a connection from before a partition does not hold it up. Each timeout in
/// a row doubles it, so that a large entry passes a slow link.
const MIN_BATCH_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_BATCH_TIMEOUT: Duration = Duration::from_secs(32);

/// Creates a client for each peer.
#[derive(Clone)]
pub(super) struct Network {
    pub(super) transport: Transport,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = RaftClient;

    async fn new_client(&mut self, target: u64, node: &Member) -> RaftClient {
        RaftClient {
            target,
            addr: node.addr.parse().ok(),
            transport: self.transport.clone(),
            outage: Outage::default(),
            batch: None,
            batch_timeout: MIN_BATCH_TIMEOUT,
        }
    }
}

/// Sends Raft messages to one peer.
pub(super) struct RaftClient {
    target: u64,
    /// Its address in the membership.
    addr: Option<SocketAddr>,
    transport: Transport,
    outage: Outage,
    batch: Option<Batch>,
    batch_timeout: Duration,
}

/// An append with entries that the peer has not answered yet.
struct Batch {
    /// The leader's vote and the entry before the first. Appends with the same start have the same entries, as far as both go.
    start: (Vote<u64>, Option<LogId<u64>>),
    last: LogId<u64>,
    call: Call,
}

/// A message on its way. The task ends by its timeout, also if this is dropped.
type Call = JoinHandle<Result<Reply, CallError>>;

/// Tracks how long replication to a peer has been failing.
#[derive(Default)]
struct Outage {
    since: Option<Instant>,
    is_logged: bool,
}

/// Shorter outages are not logged.
const OUTAGE_LOG_THRESHOLD: Duration = Duration::from_secs(1);

type RpcFailure<E> = RPCError<u64, Member, RaftError<u64, E>>;

impl RaftClient {
    fn addr(&self) -> Option<SocketAddr> {
        self.transport.contacts().addr(self.target).or(self.addr)
    }

    /// Logs once when replication starts to fail, and once when it recovers.
    fn log_outage(&mut self, failure: Option<&dyn Display>) {
        match (failure, self.outage.since) {
            (None, None) => {}
            (None, Some(since)) => {
                if self.outage.is_logged {
                    tracing::info!(node = self.target, addr = ?self.addr(), after = ?since.elapsed(), "replication to a node has recovered");
                }
                self.outage = Outage::default();
            }
            (Some(_), None) => self.outage.since = Some(Instant::now()),
            (Some(err), Some(since)) => {
                if !self.outage.is_logged && since.elapsed() >= OUTAGE_LOG_THRESHOLD {
                    tracing::warn!(node = self.target, addr = ?self.addr(), %err, "cannot replicate to a node");
                    self.outage.is_logged = true;
                }
            }
        }
    }

    fn start_call<E: Error + 'static>(&self, rpc: Rpc, timeout: Duration) -> Result<Call, Box<RpcFailure<E>>> {
        let Some(addr) = self.addr() else {
            let err = std::io::Error::new(std::io::ErrorKind::AddrNotAvailable, "the node has no address");
            return Err(Box::new(RPCError::Unreachable(Unreachable::new(&err))));
        };
        let (transport, target) = (self.transport.clone(), self.target);
        Ok(tokio::spawn(async move { transport.call(target, addr, Message::Raft(Box::new(rpc)), timeout).await }))
    }

    async fn send<E: Error + 'static>(&self, rpc: Rpc, timeout: Duration) -> Result<RpcReply, RpcFailure<E>> {
        let call = self.start_call(rpc, timeout).map_err(|err| *err)?;
        raft_reply(call.await).map_err(|err| *err)
    }

    /// Cancel safe: the next call with the same start continues to wait for the batch.
    async fn append(&mut self, request: AppendEntriesRequest<TypeConfig>) -> Result<RpcReply, RpcFailure<Infallible>> {
        let Some(last) = request.entries.last().map(|entry| entry.log_id) else {
            return self.send(Rpc::Append(request), HEARTBEAT_TIMEOUT).await;
        };

        let start = (request.vote, request.prev_log_id);
        let batch = match self.batch.take().filter(|batch| batch.start == start) {
            Some(batch) => {
                // openraft sends no heartbeats meanwhile, and the peer must not start an election.
                let heartbeat = AppendEntriesRequest { entries: Vec::new(), ..request };
                drop(self.start_call::<Infallible>(Rpc::Append(heartbeat), HEARTBEAT_TIMEOUT));
                batch
            }
            None => {
                let call = self.start_call(Rpc::Append(request), self.batch_timeout).map_err(|err| *err)?;
                Batch { start, last, call }
            }
        };

        let sent_last = batch.last;
        let outcome = (&mut self.batch.insert(batch).call).await;
        self.batch = None;
        self.batch_timeout = match outcome {
            Ok(Err(CallError::Timeout { .. })) => MAX_BATCH_TIMEOUT.min(self.batch_timeout * 2),
            _ => MIN_BATCH_TIMEOUT,
        };

        match raft_reply(outcome).map_err(|err| *err)? {
            // The log has grown since the batch left, and the peer has only what the batch held.
            RpcReply::Append(Ok(AppendEntriesResponse::Success)) if sent_last < last => {
                Ok(RpcReply::Append(Ok(AppendEntriesResponse::PartialSuccess(Some(sent_last)))))
            }
            reply => Ok(reply),
        }
    }
}

fn raft_reply<E: Error + 'static>(
    outcome: Result<Result<Reply, CallError>, JoinError>,
) -> Result<RpcReply, Box<RpcFailure<E>>> {
    let failure = match outcome {
        Ok(Ok(Reply::Raft(reply))) => return Ok(*reply),
        Ok(Ok(_)) => RPCError::Network(unexpected()),
        Ok(Err(err @ (CallError::Timeout { .. } | CallError::BadResponse { .. }))) => {
            RPCError::Network(NetworkError::new(&err))
        }
        Ok(Err(err)) => RPCError::Unreachable(Unreachable::new(&err)),
        Err(err) => RPCError::Network(NetworkError::new(&err)),
    };
    Err(Box::new(failure))
}

fn unexpected() -> NetworkError {
    NetworkError::new(&std::io::Error::new(std::io::ErrorKind::InvalidData, "the reply does not match the message"))
}

impl RaftNetwork<TypeConfig> for RaftClient {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, RPCError<u64, Member, RaftError<u64>>> {
        // Ends just before openraft cancels the call, so that the outage is logged.
        let result = match tokio::time::timeout(option.hard_ttl().mul_f32(0.95), self.append(rpc)).await {
            Ok(result) => result,
            Err(elapsed) => Err(RPCError::Network(NetworkError::new(&elapsed))),
        };
        self.log_outage(result.as_ref().err().map(|err: &RPCError<_, _, RaftError<u64>>| err as &dyn Display));
        match result? {
            RpcReply::Append(reply) => reply.map_err(|e| RPCError::RemoteError(RemoteError::new(self.target, e))),
            _ => Err(RPCError::Network(unexpected())),
        }
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, RpcFailure<InstallSnapshotError>> {
        match self.send(Rpc::Snapshot(rpc), option.hard_ttl()).await? {
            RpcReply::Snapshot(reply) => reply.map_err(|e| RPCError::RemoteError(RemoteError::new(self.target, e))),
            _ => Err(RPCError::Network(unexpected())),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, RPCError<u64, Member, RaftError<u64>>> {
        match self.send(Rpc::Vote(rpc), option.hard_ttl()).await? {
            RpcReply::Vote(reply) => reply.map_err(|e| RPCError::RemoteError(RemoteError::new(self.target, e))),
            _ => Err(RPCError::Network(unexpected())),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY_DELAY))
    }
}
