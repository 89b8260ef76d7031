//! Messages between nodes. They use the API's port and their own path.

mod contacts;
mod messages;
mod transport;

pub(crate) use contacts::Contacts;
pub(crate) use messages::{
    Announce, Envelope, Heartbeat, HeartbeatOutcome, Hello, Message, Reply, Request, WriteReply,
};
pub(crate) use transport::{CallError, Transport};

/// Path of the messages.
pub(crate) const PATH: &str = "/raft/messages";
