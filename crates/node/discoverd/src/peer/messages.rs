//! The messages. JSON; unknown fields are ignored, so that versions can differ during an update.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::consensus::{Rpc, RpcReply};
use crate::registry::{Command, Reply as Outcome};

/// A message with its sender and the node that it is meant for.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Envelope {
    /// Node id of the receiver; 0 for any node at the address.
    pub(crate) to: u64,
    /// Node id of the sender; 0 while it has none.
    pub(crate) from: u64,
    pub(crate) from_addr: SocketAddr,
    pub(crate) message: Message,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Message {
    Raft(Box<Rpc>),
    Announce(Announce),
    Lead(Request),
    /// Asks a follower of `leader` to forward a request, because the sender cannot reach the leader.
    Relay {
        leader: u64,
        request: Request,
    },
}

/// A request that only the leader can handle.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    Beats(Vec<Heartbeat>),
    Write(Command),
    /// Asks for the index that a linearizable read must see.
    ReadIndex,
}

impl Request {
    /// Whether the request is safe to repeat.
    pub(crate) fn is_idempotent(&self) -> bool {
        match self {
            Self::Beats(_) | Self::ReadIndex => true,
            Self::Write(command) => command.is_idempotent(),
        }
    }

    /// Returns the reply for a request whose outcome is unknown.
    pub(crate) fn lost(&self, reason: String) -> Reply {
        match self {
            Self::Beats(heartbeats) => Reply::Beats(vec![HeartbeatOutcome::NotLeader; heartbeats.len()]),
            Self::Write(_) => Reply::Write(WriteReply::Lost(reason)),
            Self::ReadIndex => Reply::ReadIndex(None),
        }
    }
}

/// Introduces the sender to a node that may not know it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Announce {
    pub(crate) node: u64,
    pub(crate) host: String,
    pub(crate) addr: SocketAddr,
    /// Whether the sender's store belongs to a cluster.
    pub(crate) member: bool,
    /// The cluster's id, once the sender has learnt it.
    pub(crate) cluster: Option<String>,
}

/// The reply to [`Announce`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Hello {
    pub(crate) node: u64,
    pub(crate) host: String,
    pub(crate) addr: SocketAddr,
    pub(crate) member: bool,
    pub(crate) cluster: Option<String>,
    /// The leader that the replying node follows.
    pub(crate) leader: Option<(u64, SocketAddr)>,
    /// The members' addresses, or the configured peers of a node that is not a member.
    #[serde(rename = "known")]
    pub(crate) addrs: BTreeSet<SocketAddr>,
}

/// Renews the registration that the sender saw.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Heartbeat {
    pub(crate) service: String,
    pub(crate) id: String,
    pub(crate) epoch: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HeartbeatOutcome {
    Renewed,
    /// The registration has changed or expired, and must be written again.
    Stale,
    /// The node that was asked does not lead.
    NotLeader,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    Raft(Box<RpcReply>),
    Hello(Hello),
    Beats(Vec<HeartbeatOutcome>),
    Write(WriteReply),
    ReadIndex(Option<u64>),
    /// Another node, with this id, has the address.
    WrongNode(u64),
    /// The node cannot take part right now.
    Unavailable(String),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum WriteReply {
    /// Committed at or before this index.
    Decided { index: u64, outcome: Outcome },
    /// Certainly not written.
    NotLeader,
    /// The outcome is unknown.
    Lost(String),
}
