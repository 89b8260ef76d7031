//! The protocol between the harness and a host's process 1: one JSON line each way, over a socket in the host's `/run`.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use anyhow::{Context as _, bail};
use serde::{Deserialize, Serialize};

use crate::process::ProcessId;

/// Where process 1 listens, inside the host.
pub(crate) const SOCKET: &str = "/run/host-init.sock";

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Start the daemon, unless it runs.
    Start {
        command: Vec<String>,
        env: BTreeMap<String, String>,
        log: PathBuf,
    },
    Status,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Response {
    Daemon(DaemonState),
    Failed(String),
}

/// The state of the most recently started daemon.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DaemonState {
    #[default]
    NeverStarted,
    /// With its id inside the host.
    Running(i32),
    /// Describes how it exited.
    Ended(String),
}

/// Sends a request to a host's process 1.
pub(crate) fn send_request(init: ProcessId, request: &Request) -> anyhow::Result<DaemonState> {
    let socket = init.proc("root").join(SOCKET.trim_start_matches('/'));
    let mut stream = UnixStream::connect(&socket).with_context(|| format!("connect to {}", socket.display()))?;
    let mut line = serde_json::to_vec(request)?;
    line.push(b'\n');
    stream.write_all(&line).context("write to process 1 of the host")?;
    let mut response = String::new();
    BufReader::new(stream).read_line(&mut response).context("read the response of process 1 of the host")?;
    match serde_json::from_str(&response).with_context(|| format!("parse the response {response:?}"))? {
        Response::Daemon(state) => Ok(state),
        Response::Failed(why) => bail!("{why}"),
    }
}
