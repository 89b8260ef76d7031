//! `flynn-system scratch`: the controller's jobs that restore their standard input into a temporary server.

use std::path::Path;
use std::process::ExitCode;

use flynn_restore::{CONTROLLER, Config, tools};

const FOLDER: &str = "/data";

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
