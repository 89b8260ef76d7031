//! `flynn-system blobstore`. In its image it is `/bin/flynn-blobstore`, too.

use std::ffi::OsString;
use std::io::Write as _;

use anyhow::bail;
use clap::{Args, Subcommand};
use flynn_blobstore::{Config, Discovery, Keys, Migration, OldBlobPolicy, Settings, adopt, clean_up, migrate, serve};
use flynn_database::options_from_vars;

use crate::component::{self, Component, var};

const NAME: &str = "blobstore";
/// Port without `PORT`.
const DEFAULT_PORT: u16 = 3000;
/// Comma-separated keys for write access. Without any, writes need no key.
const KEYS: &str = "BLOBSTORE_KEY";
const INTERRUPTED: &str = "interrupted: run it again to continue";

#[derive(Args)]
pub(crate) struct Options {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Serves files (the default command)
    Server,
    /// Moves files to the default backend, while they are served
    Migrate {
        /// Files at a time
        #[arg(short, long, default_value_t = 4)]
        concurrency: usize,
        /// Delete the contents from their old backend
        #[arg(long)]
        delete: bool,
        /// Only files whose names start with this prefix
        #[arg(short, long, default_value = "")]
        prefix: String,
    },
    /// Removes the leftover contents of deleted and moved files
    Cleanup {
        /// Contents at a time
        #[arg(short, long, default_value_t = 4)]
        concurrency: usize,
    },
    /// Lets a cluster that was bootstrapped from a backup delete the old cluster's contents in a bucket
    Adopt,
    #[command(external_subcommand)]
    Unknown(Vec<OsString>),
}

/// Serves until shutdown, or runs an operator's command.
pub(crate) fn run(options: Options) -> anyhow::Result<()> {
    match options.command {
        None | Some(Command::Server) => component::run(NAME, start),
        Some(Command::Migrate { concurrency, delete, prefix }) => {
            let old = if delete { OldBlobPolicy::Remove } else { OldBlobPolicy::Keep };
            component::run(NAME, |component| move_files(component, Migration { concurrency, prefix, old }))
        }
        Some(Command::Cleanup { concurrency }) => component::run(NAME, move |component| remove(component, concurrency)),
        Some(Command::Adopt) => component::run(NAME, adopt_contents),
        Some(Command::Unknown(words)) => {
            let word = words.first().map(|word| word.to_string_lossy()).unwrap_or_default();
            bail!("{word} is not a flynn-blobstore command. See 'flynn-blobstore help'")
        }
    }
}

async fn start(component: Component) -> anyhow::Result<()> {
    let config = config()?;
    let listener = component.listen(DEFAULT_PORT).await?;
    let discovery = match component.discovery()? {
        Some(client) => Some(Discovery { client, instance: component.instance("tcp", listener.local_addr()?.port())? }),
        None => None,
    };
    Ok(serve(config, listener, discovery, component.shutdown).await?)
}

async fn move_files(component: Component, migration: Migration) -> anyhow::Result<()> {
    match migrate(&config()?, &migration, &print_line, &component.shutdown).await? {
        Some(0) => print_line("Finished with no errors."),
        Some(errors) => bail!("Finished with {errors} errors"),
        None => bail!("{INTERRUPTED}"),
    }
    Ok(())
}

async fn remove(component: Component, concurrency: usize) -> anyhow::Result<()> {
    match clean_up(&config()?, concurrency, &print_line, &component.shutdown).await? {
        Some(0) => print_line("Done."),
        Some(_) => bail!("some contents could not be removed: run it again when their backends answer"),
        None => bail!("{INTERRUPTED}"),
    }
    Ok(())
}

async fn adopt_contents(component: Component) -> anyhow::Result<()> {
    let Some(count) = adopt(&config()?, &component.shutdown).await? else { bail!("{INTERRUPTED}") };
    print_line(&format!("Adopted {count} contents. The blob store now removes those that no file needs."));
    Ok(())
}

fn config() -> anyhow::Result<Config> {
    let text = |(name, value): (OsString, OsString)| Some((name.into_string().ok()?, value.into_string().ok()?));
    Ok(Config {
        database: options_from_vars(&var)?,
        backends: Settings::from_vars(std::env::vars_os().filter_map(text))?,
        keys: Keys::new(&var(KEYS).unwrap_or_default()),
        version: crate::version().to_owned(),
    })
}

/// Prints a progress line. Ignores errors, because stdout may be closed.
fn print_line(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}
