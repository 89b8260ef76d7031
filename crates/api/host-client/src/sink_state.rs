//! The part of `GET /sinks` that says whether a sink works.

use serde::Deserialize;

/// A sink of one host.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct SinkStatus {
    pub id: String,
    pub kind: flynn_types::host::SinkKind,
    pub state: SinkState,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct SinkState {
    /// Why the sink is not connected.
    pub error: Option<String>,
    /// The messages that wait in the host's logs.
    pub lag_messages: u64,
}
