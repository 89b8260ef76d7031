//! Shared code of the scenarios in `tests/it`: the job image, hosts with their API clients, wait helpers, and checkers
//! for histories recorded during faults.
//!
//! A scenario starts a cluster of real daemons ([`cluster`]), uses it as clients do ([`Node`], [`registers`]) and
//! injects a fault. It then asserts safety, which must hold throughout ([`check_holds_for`]), and recovery within a
//! timeout ([`flynn_harness::wait_until`]).

#![forbid(unsafe_code)]

mod api_writer;
mod cluster;
pub mod control;
mod convergence;
mod crashing;
mod database_app;
mod event_recorder;
mod forward;
mod image;
mod jobs;
mod lines;
mod load;
mod log_burst;
mod node;
mod people;
mod platform;
mod register_writers;
pub mod registers;
mod release_cache;
mod report;
mod resources;
mod seed;
mod servers;
mod system_images;
mod terminal;
mod user;

use std::sync::OnceLock;
use std::time::{Duration, Instant};

pub use api_writer::{ApiWriter, Pause, WriteLog, while_writing};
pub use cluster::{
    cluster, elections, raft_leader, subnets, wait_until_elections_end, wait_until_formed, wait_until_networked,
};
pub use crashing::Dependency;
pub use database_app::{DatabaseApp, Fault};
pub use event_recorder::EventRecorder;
pub use forward::forward_port;
pub use image::{busybox, busybox_file};
pub use jobs::{counting_job, shell, with_service, with_volume};
pub use lines::check_numbered;
pub use load::{Failure, Load, under_load, under_load_via};
pub use log_burst::LogBurst;
pub use node::{Node, Output, SETTLE_TIMEOUT};
pub use people::Credential;
pub use platform::{CHANGE_TIMEOUT, KEY, Platform, Response, server};
pub use register_writers::with_register_writers;
pub use report::{HostRow, PeerRow, Report, Warning};
pub use resources::Resources;
pub use seed::seeded_rng;
pub use servers::Servers;
pub use terminal::Terminal;
pub use user::{BackgroundCommand, CommandOutput, User};

/// The runtime of all clients.
fn runtime() -> &'static tokio::runtime::Runtime {
    static RUNTIME: OnceLock<tokio::runtime::Runtime> = OnceLock::new();
    RUNTIME.get_or_init(|| tokio::runtime::Runtime::new().expect("a runtime starts"))
}

/// Runs a future to completion.
pub fn block_on<F: Future>(request: F) -> F::Output {
    runtime().block_on(request)
}

/// Polls `check` for the duration `time`, and fails as soon as it fails.
pub fn check_holds_for(
    time: Duration,
    what: &str,
    mut check: impl FnMut() -> Result<(), String>,
) -> anyhow::Result<()> {
    let end = Instant::now() + time;
    while Instant::now() < end {
        if let Err(seen) = check() {
            anyhow::bail!("{what} does not hold: {seen}");
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}
