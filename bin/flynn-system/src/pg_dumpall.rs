//! `pg_dumpall` in the PostgreSQL image. Runs the real one, and adds the blob store's files, the databases in
//! instances and the key of the controller's database to a cluster backup (`docs/internals/storage.md`).

mod instances;
mod lock_watch;

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::ExitCode;

use anyhow::Context as _;
use flynn_blobstore::{database_with_files, dump_with_files};
use flynn_database::{options_from_vars, owners};
use flynn_discoverd_client::Client;
use flynn_types::secret::Secret;
use tokio::io::{AsyncWriteExt as _, Stdout};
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
        runtime.block_on(back_up(&discovery, options))?;
        return Ok(ExitCode::SUCCESS);
    }
    Err(std::process::Command::new(REAL).args(&options.arguments).exec()).context(REAL)
}

async fn back_up(discovery: &Client, options: &Options) -> anyhow::Result<()> {
    let files = database_with_files(discovery).await.context("look for the blob store")?;
    let server = options_from_vars(&var)?;
    let files = files.map(|name| server.clone().database(&name));
    let keys = discovery.database_keys().await.context("get the keys of the controller's database")?;
    let key_sql = key_sql(discovery, &keys).await?;
    let appendix = async |output: &mut Stdout| {
        output.write_all(key_sql.as_bytes()).await?;
        if var(flynn_backup::complete::WITHOUT_INSTANCES).is_some() {
            return Ok(());
        }
        instances::append(discovery, &server, output).await.map_err(|err| std::io::Error::other(format!("{err:#}")))
    };

    let application = format!("flynn-backup-{}", uuid::Uuid::new_v4());
    let mut command = Command::new(REAL);
    command.args(&options.arguments).env("PGAPPNAME", &application);
    // Otherwise a server process that waits for a lock would outlive a failed backup, and keep its other locks.
    command.env("PGOPTIONS", "-c client_connection_check_interval=1s -c tcp_keepalives_idle=10");

    let mut output = tokio::io::stdout();
    tokio::select! {
        dumped = dump_with_files(command, files.as_ref(), appendix, &mut output) => dumped?,
        failure = lock_watch::watch(&server, discovery, &application) => failure?,
    }

    let current = discovery.database_key().await.context("get the key of the controller's database")?;
    anyhow::ensure!(
        current.is_none_or(|key| keys.contains(&key)),
        "the cluster's secret has changed during the backup: try again"
    );
    Ok(())
}

/// Returns the SQL that lets another cluster read the secrets in the controller's database.
async fn key_sql(discovery: &Client, keys: &[Secret]) -> anyhow::Result<String> {
    if keys.is_empty() {
        return Ok(String::new());
    }
    let database =
        owners::controller_database(discovery).await?.context("no controller has named its database yet: try again")?;
    let is_plain = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    let values = keys.iter().map(|key| format!("('{}')", key.expose())).collect::<Vec<_>>().join(", ");
    anyhow::ensure!(
        is_plain(&database) && keys.iter().all(|key| is_plain(key.expose())),
        "psql would not take the database's name {database:?}"
    );
    Ok(format!(
        "--\n-- The key of the secrets in the controller's database\n--\n\n\\connect {database}\n\n\
         INSERT INTO public.former_keys VALUES {values} ON CONFLICT DO NOTHING;\n\n"
    ))
}
