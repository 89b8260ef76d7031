//! `flynn-host`: the daemon of a node, and the operator's commands.
//!
//! Only argument parsing and wiring: what the daemon does is in the crates below `crates/node`.
//!
//! # One host
//!
//! ```text
//!                     HTTP clients: scheduler, controller, flynn-host commands
//!                           │ 1113 host API                  │ 1111 discoverd API, 53 DNS
//! ┌─────────────────────────▼────────────────────────────────▼───────────────────────────┐
//! │ flynn-host daemon (one process)                                                      │
//! │   host: job state (redb), API, attach, drain      discoverd: registry on Raft, DNS   │
//! │     │ start/stop            │ lines        │ volumes            │ leases             │
//! │     ▼                       ▼              ▼                    ▼                    │
//! │  container              logmux          volume              network                  │
//! └─────┬───────────────────────▲────────────────────────────────────────────────────────┘
//!       │ control socket        │ spool files            (both survive the daemon)
//! ┌─────▼───────────────────────┴──────┐
//! │ flynn-init monitor: one per job,   │   parent of the container's process 1; holds pipes, writes the
//! │ outside the container              │   spool and the exit status to disk, passes messages on
//! └─────┬──────────────────────────────┘
//!       │ socketpair (fd 3)
//! ┌─────▼──────────────────────────────┐
//! │ /.containerinit (flynn-init)       │   process 1 in the container: starts the job, forwards signals,
//! │                                    │   reaps, registers services, checks health
//! └────────────────────────────────────┘
//! ```
//!
//! # The daemon's life
//!
//! `daemon` wires the crates together into a `Node`.
//!
//! * **Start.** The parts start in this order: identity, state, volumes, logs, tunnel, discovery, network and DNS. The
//!   daemon then adopts the running jobs, and serves its API. The cluster secret and the subnet lease are on disk, so a
//!   host that once had a network starts without its peers.
//! * **Shutdown.** The daemon detaches from its jobs, which keep running. The daemon stops the jobs and deregisters
//!   only when the machine shuts down, or with `--on-exit stop`.
//! * **Replacement** (`POST /host/update`). The old process starts the new process with the listening sockets, shuts
//!   its own `Node` down, and signals the new process to start. If that fails, the old process starts another `Node` on
//!   the same sockets.
//!
//! The first start records the host's id together with the machine's UUID, so the daemon notices a copied disk. Leases,
//! the Raft membership and jobs belong to that id, and are found again under any address.

#![forbid(unsafe_code)]

mod cli;
mod daemon;

use std::process::ExitCode;

fn main() -> ExitCode {
    flynn_release::Stamp::install_catalogue();

    let args: Vec<String> = std::env::args().collect();
    // The supervisor of a container must stay single-threaded, so it never gets near an async runtime.
    if args.get(1).map(String::as_str) == Some("supervise") {
        let Some(run_dir) = args.get(2) else { return ExitCode::FAILURE };
        let code = flynn_container::supervise(std::path::Path::new(run_dir));
        return ExitCode::from(u8::try_from(code).unwrap_or(1));
    }
    if args.get(1).map(String::as_str) == Some("tunnel") {
        return if flynn_wireguard::serve().is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    cli::main(&args)
}
