//! Restores the apps of a backup into a running cluster. This is the job of `flynn cluster restore`.
//!
//! A backup is a dump of all databases, including the controller's and the blob store's. The job loads it into a
//! temporary PostgreSQL server ([`scratch`]) and starts a private controller and blob store of this release on it. It
//! then copies apps and files through the APIs, for three reasons:
//!
//! * Only their owners write to the running cluster's system databases.
//! * The regular, tested migrations upgrade the schema of a backup from any release.
//! * A backup's SQL is untrusted. It runs as a superuser only inside the job; in the cluster, each app's own role loads
//!   its data.
//!
//! ```text
//!  dump ─► scratch server ─► old controller, old blob store ─► saved apps ─► plan ─► agreed? ─► app by app
//! ```
//!
//! An app keeps running while its releases, files and database are prepared. It is then stopped and switched over,
//! which takes seconds. During the switch its metadata has [`UNFINISHED`], so the next restore reports an interrupted
//! one and repeats it.
//!
//! **Invariant:** the cluster is unchanged until the client confirms the plan.
//! **Invariant:** only the local copy of the old cluster is modified; its bucket is only read.

#![forbid(unsafe_code)]

mod app;
mod app_data;
mod archive;
mod copy;
mod database;
mod error;
mod files;
mod network;
mod plan;
mod routes;
mod saved;
mod scratch;
mod service;
mod tenants;
pub mod tools;

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::PathBuf;

use flynn_backup::restore::{CONFIRMED, FINISHED, RestoreAction, RestoreRequest};
use flynn_controller_client::Client;
use flynn_types::controller::App;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, BufReader};

pub use error::Error;
use error::{Result, ResultExt as _, failure};

/// The metadata key that marks an app during its restore.
pub const UNFINISHED: &str = "flynn-restore-unfinished";

/// The controller's URL inside the cluster.
pub const CONTROLLER: &str = "http://controller.discoverd";

/// The maximum length of an input line.
const MAX_ORDER: u64 = 1 << 20;

/// The job's settings.
#[derive(Clone, Debug)]
pub struct Config {
    /// The program whose subcommands `controller` and `blobstore` serve the old cluster's databases.
    pub program: PathBuf,
    /// An empty directory with room for all databases of the backup, and a copy of the largest.
    pub work_dir: PathBuf,
    /// URL of the cluster's controller.
    pub controller: String,
}

/// Restores the backup on stdin, as [`flynn_backup::restore`] describes. Returns `false` if some apps failed; stderr
/// names them.
///
/// # Errors
/// Fails if nothing can be restored.
pub async fn run(config: &Config) -> Result<bool> {
    let mut input = BufReader::with_capacity(64 << 10, tokio::io::stdin());
    let order = read_line(&mut input).await?.ok_or_else(|| failure("there is no order on standard input"))?;
    let order: RestoreRequest = serde_json::from_str(&order).with_context(|| "read the order".into())?;
    let cluster = Cluster::find(config, &order).await?;
    let (server, archive) = archive::receive(config, &order, &cluster.client, &mut input).await?;
    let mut saved = saved::SavedCluster::open(config, &server, &order).await?;
    saved.archive = archive;

    let current = cluster.client.apps().await.with_context(|| "list the cluster's apps".into())?;
    if let Some(name) = &order.app {
        saved.narrow_to(&server, name).await?;
    }
    if let Some(name) = &order.new_name {
        copy::rename(&mut saved, name, &cluster.domain, &current)?;
    }
    let plan = plan::plan(&saved.apps, &current);
    send_line(&serde_json::to_string(&plan).with_context(|| "write the plan".into())?)?;
    if read_line(&mut input).await?.is_none_or(|reply| reply.trim() != CONFIRMED) {
        send_line(FINISHED)?;
        return Ok(true);
    }
    let restore = app::Restore::new(&saved, &server, &cluster)?;
    copy_access_records(&saved, &cluster, &["teams"]).await?;
    restore.copy_shared_files().await;
    let mut complete = true;
    for planned in plan.apps.iter().filter(|app| app.fate != RestoreAction::LeftOut) {
        let Some(app) = saved.apps.iter().find(|app| app.app.name == planned.name) else { continue };
        match restore.app(app).await {
            Ok(done) => report(&format!("{}: {done}", planned.name)),
            Err(err) => {
                complete = false;
                report(&format!("{}: {}", planned.name, flynn_types::error::with_causes(&err)));
            }
        }
    }
    network::restore(&saved, &cluster.client, current.iter().all(App::is_system))
        .await
        .with_context(|| "restore the network rules".into())?;

    // Roles and tokens refer to apps.
    if order.app.is_none() {
        copy_access_records(
            &saved,
            &cluster,
            &["users", "audit_log", "notification_settings", "notification_channels"],
        )
        .await?;
    }
    if order.new_name.is_none() {
        copy_access_records(&saved, &cluster, &["grants", "tokens", "repositories"]).await?;
    }
    send_line(FINISHED)?;
    Ok(complete)
}

async fn copy_access_records(saved: &saved::SavedCluster, cluster: &Cluster, tables: &[&str]) -> Result<()> {
    for table in tables {
        saved
            .client
            .copy_access_records(table, &cluster.client)
            .await
            .with_context(|| format!("restore the {table}"))?;
    }
    Ok(())
}

/// Returns `None` at EOF.
async fn read_line(input: &mut (impl AsyncBufRead + Unpin)) -> Result<Option<String>> {
    let mut line = String::new();
    let read = input.take(MAX_ORDER).read_line(&mut line).await.with_context(|| "read standard input".into())?;
    Ok((read > 0).then_some(line))
}

/// Writes a line for the client.
fn send_line(line: &str) -> Result<()> {
    let mut output = std::io::stdout();
    writeln!(output, "{line}").and_then(|()| output.flush()).with_context(|| "write to standard output".into())
}

/// Prints progress for the user, who may have disconnected.
fn report(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// The running cluster.
struct Cluster {
    client: Client,
    domain: String,
    /// The environment of each system app, by name.
    env: BTreeMap<String, BTreeMap<String, String>>,
}

impl Cluster {
    async fn find(config: &Config, order: &RestoreRequest) -> Result<Self> {
        let client = Client::new(&config.controller, order.key.expose());
        let mut env = BTreeMap::new();
        for app in client.apps().await.with_context(|| "list the cluster's apps".into())? {
            if app.is_system() && !app.release_id.is_empty() {
                let release =
                    client.app_release(&app.id).await.with_context(|| format!("read the release of {}", app.name))?;
                env.insert(app.name, release.unwrap_or_default().env);
            }
        }
        let domain = env.get("controller").and_then(|env| env.get("DEFAULT_ROUTE_DOMAIN")).cloned().unwrap_or_default();
        Ok(Self { client, domain, env })
    }
}
