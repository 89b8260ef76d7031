//! `flynn-system router`
//!
//! # Replacing a running router
//!
//! ```text
//! old ── starts, or is met at --handover ─► new      both have the same listening sockets (SCM_RIGHTS)
//! old  serves                               new      loads routes, serves
//! old ◄─────────────── serving ──────────── new
//! old ─────────────── yours ──────────────► new      registers in discoverd at the same address
//! old  finishes its connections             new
//! old ─────────────── released ───────────► new      a backend that is down has no request there either
//! ```
//!
//! The listening sockets outlive the workers, which get duplicates. Closing a duplicate never resets queued
//! connections. If the new process exits early, the old process serves again on the sockets that it has kept.
//!
//! The first process exits last. That process becomes a supervisor by exec, which also removes any stalled thread, and
//! is the subreaper of its successors. The supervisor forwards signals. A process that is shutting down ignores
//! SIGUSR2, so the supervisor repeats that signal until a newer process exists.
//!
//! A watchdog thread checks the heartbeats of the workers, and triggers a replacement when a worker stalls.

mod acme;
mod cluster_networks;
mod instance;
mod lifetime;
mod options;
mod registration;
mod route_source;
mod successor;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use flynn_telemetry::LogConfig;

pub(crate) use options::Options;
pub(crate) use route_source::with_two_dashes;

use crate::supervise;

/// Looks up an environment variable.
pub(crate) type Vars<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Runs the router until shutdown. If a child replaces it, this process becomes the child's supervisor.
pub(crate) fn run(options: &Options, vars: Vars<'_>) -> anyhow::Result<ExitCode> {
    supervise::block_signals()?;
    let vars = |name: &str| vars(name).filter(|value| !value.is_empty());
    let mut log = LogConfig::from_vars("router", vars)?;
    if vars("DEBUG").is_some() {
        log.filter = log.filter.replacen("info", "debug", 1);
    }
    flynn_telemetry::init(log).context("set up the log")?;
    // Resolve the path before an upgrade replaces the file; afterwards /proc names the deleted one.
    let program = std::env::current_exe().context("find this program")?;
    // Sources and the API only: requests have threads of their own.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let result = runtime.block_on(lifetime::run(options, &vars, &program));
    if let Ok(lifetime::Exit::Replaced { shutting_down, replacement }) = result {
        return Err(supervise::become_supervisor(&program, shutting_down, replacement));
    }
    runtime.shutdown_timeout(Duration::ZERO);
    result.map(|_| ExitCode::SUCCESS)
}
