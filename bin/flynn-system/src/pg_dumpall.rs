//! `pg_dumpall` in the PostgreSQL image. Runs the real one, and adds the blob store's files to a cluster backup
//! (`docs/blobstore.md`).

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::ExitCode;

use anyhow::Context as _;
use flynn_blobstore::{database_with_files, dump_with_files};
use flynn_database::options_from_vars;
use flynn_discoverd_client::Client;
use tokio::process::Command;

use crate::component::var;

const REAL: &str = "/usr/bin/pg_dumpall";
/// The arguments of a cluster backup. Any other call goes to the real program unchanged.
const BACKUP: [&str; 2] = ["--clean", "--if-exists"];

/// Arguments are passed on as they are.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Options {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<ExitCode> {
    let mut arguments: Vec<_> = options.arguments.iter().filter_map(|word| word.to_str()).collect();
    arguments.sort_unstable();
    let servers = var("DISCOVERD").filter(|_| arguments == BACKUP && options.arguments.len() == BACKUP.len());
    if let Some(servers) = servers {
        let discovery = Client::from_list(&servers).context("read DISCOVERD")?;
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        let database = runtime.block_on(database_with_files(&discovery)).context("look for the blob store")?;
        if let Some(database) = database {
            let database = options_from_vars(&var)?.database(&database);
            let mut command = Command::new(REAL);
            command.args(&options.arguments);
            runtime.block_on(dump_with_files(command, &database, &mut tokio::io::stdout()))?;
            return Ok(ExitCode::SUCCESS);
        }
    }
    Err(std::process::Command::new(REAL).args(&options.arguments).exec()).context(REAL)
}
