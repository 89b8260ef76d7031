//! `flynn-system scratch`: the controller's jobs that restore their standard input into a temporary server.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use flynn_restore::{CONTROLLER, Config, tools};

const FOLDER: &str = "/data";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// More than a job writes between two polls. A small disk keeps a twentieth instead, as it does for the load of a dump.
const RESERVE_BYTES: u64 = 1 << 30;

#[derive(clap::Subcommand)]
pub(crate) enum Task {
    /// Proves the dump of the platform's server
    Prove { controller_database: String },
    /// Writes one database of that dump
    Extract { user: String, database: String },
    /// Replays an archived log, and writes one database
    Replay { engine: String },
}

pub(crate) fn run(task: Task) -> anyhow::Result<ExitCode> {
    // The controller has made sure of a proof's room. It does not know the size of a server that may be lost.
    if !matches!(task, Task::Prove { .. }) {
        std::thread::spawn(exit_before_the_disk_is_full);
    }

    let config =
        Config { program: std::env::current_exe()?, work_dir: FOLDER.into(), controller: CONTROLLER.to_owned() };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = match task {
        Task::Prove { controller_database } => runtime.block_on(tools::prove(&config, controller_database)),
        Task::Extract { user, database } => runtime.block_on(tools::extract(&config, &user, &database)),
        Task::Replay { engine } => return replay(&engine),
    };

    // A thread may still be blocked on standard input.
    runtime.shutdown_background();
    Ok(outcome.map(|()| ExitCode::SUCCESS)?)
}

fn replay(engine: &str) -> anyhow::Result<ExitCode> {
    let script =
        if engine == "mariadb" { flynn_mariadb::REPLAY_SCRIPT.to_owned() } else { flynn_postgres::replay_script() };
    let status = flynn_sirenia::log_archive::replay(&script, Path::new(FOLDER), std::io::stdin().lock())?;
    Ok(if status.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// A full disk would take the host's live databases down. The job's processes and its volume go with this process.
#[expect(clippy::print_stderr, reason = "the controller passes the job's last words on as its error")]
fn exit_before_the_disk_is_full() {
    while let Ok(space) = rustix::fs::statvfs(FOLDER) {
        let free_bytes = space.f_bavail.saturating_mul(space.f_frsize);
        let total_bytes = space.f_blocks.saturating_mul(space.f_frsize);
        if free_bytes < RESERVE_BYTES.min(total_bytes / 20) {
            eprintln!(
                "there is no room for a scratch copy of the whole database server: its host has only {}MB left. \
                 Free some space, or add a host",
                free_bytes >> 20
            );
            std::process::exit(1);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
