//! `flynn-system restore`: the job of `flynn cluster restore`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::Args;
use flynn_restore::{CONTROLLER, Config};

#[derive(Args)]
pub(crate) struct Options {
    /// An empty directory with room for all databases of the backup
    #[arg(long, default_value = "/data")]
    folder: PathBuf,
    /// Makes an earlier version refuse a request that it would misunderstand
    #[arg(long = "extended-request", hide = true)]
    _extended_request: bool,
}

/// Restores the backup. Exits with 1 if some apps could not be restored.
pub(crate) fn run(options: Options) -> anyhow::Result<ExitCode> {
    let program = std::env::current_exe().context("find this program")?;
    let config = Config { program, work_dir: options.folder, controller: CONTROLLER.to_owned() };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let restored = runtime.block_on(flynn_restore::run(&config));
    // A thread may still be blocked on standard input.
    runtime.shutdown_background();
    Ok(if restored? { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
