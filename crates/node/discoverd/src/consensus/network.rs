//! Implements openraft's network traits on top of the peer transport.

use std::fmt::Display;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use openraft::error::{InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse, VoteRequest,
    VoteResponse,
};
use serde::{Deserialize, Serialize};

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
}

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

    async fn send<E: std::error::Error + 'static>(
        &self,
        rpc: Rpc,
        option: &RPCOption,
    ) -> Result<RpcReply, RpcFailure<E>> {
        let Some(addr) = self.addr() else {
            let err = std::io::Error::new(std::io::ErrorKind::AddrNotAvailable, "the node has no address");
            return Err(RPCError::Unreachable(Unreachable::new(&err)));
        };
        match self.transport.call(self.target, addr, Message::Raft(Box::new(rpc)), option.hard_ttl()).await {
            Ok(Reply::Raft(reply)) => Ok(*reply),
            Ok(_) => Err(RPCError::Network(unexpected())),
            Err(err @ (CallError::Timeout { .. } | CallError::BadResponse { .. })) => {
                Err(RPCError::Network(NetworkError::new(&err)))
            }
            Err(err) => Err(RPCError::Unreachable(Unreachable::new(&err))),
        }
    }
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
        let result = self.send(Rpc::Append(rpc), &option).await;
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
        match self.send(Rpc::Snapshot(rpc), &option).await? {
            RpcReply::Snapshot(reply) => reply.map_err(|e| RPCError::RemoteError(RemoteError::new(self.target, e))),
            _ => Err(RPCError::Network(unexpected())),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, RPCError<u64, Member, RaftError<u64>>> {
        match self.send(Rpc::Vote(rpc), &option).await? {
            RpcReply::Vote(reply) => reply.map_err(|e| RPCError::RemoteError(RemoteError::new(self.target, e))),
            _ => Err(RPCError::Network(unexpected())),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY_DELAY))
    }
}
