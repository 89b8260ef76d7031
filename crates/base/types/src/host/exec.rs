//! Runs a command in a running job.
//!
//! The client sends an [`ExecRequest`] as a line of JSON. Both sides then exchange the frames of [`attach`](super::attach),
//! without a handshake. Controller and daemon only relay the bytes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Value of the `Upgrade` header.
pub const PROTOCOL: &str = "flynn-exec/0";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExecRequest {
    pub args: Vec<String>,
    /// Variables on top of those of the job.
    pub env: BTreeMap<String, String>,
    /// Lines and columns, if the command gets a terminal.
    pub terminal: Option<(u16, u16)>,
}
