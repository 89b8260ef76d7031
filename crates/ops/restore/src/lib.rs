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
//! An app keeps running while its releases, files and databases are prepared beside the live ones. It is then stopped and
//! switched over, and is switched back if that fails. During the switch its metadata has a mark, so the next
//! restore reports an interrupted one and repeats it.
//!
//! **Invariant:** a restore drops only databases that it has loaded itself, and changes the rows of no app outside its plan.
//! **Invariant:** only one restore at a time works on an app ([`lock`]).
//! **Invariant:** the cluster is unchanged until the client confirms the plan.
//! **Invariant:** only the local copy of the old cluster is modified; its bucket is only read.

#![forbid(unsafe_code)]

mod access;
mod app;
mod app_data;
mod app_routes;
mod archive;
mod copy;
mod copy_access;
mod database;
mod error;
mod files;
mod ids;
mod jobs;
mod lock;
mod network;
mod plan;
mod projects;
mod releases;
mod resources;
mod routes;
mod saved;
mod scratch;
mod service;
mod survey;
mod tenants;
pub mod tools;
mod variables;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::path::PathBuf;

use flynn_backup::restore::{CONFIRMED, FINISHED, RestoreRequest};
use flynn_controller_client::Client;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, BufReader};

pub use error::Error;
use error::{Result, ResultExt as _, failure};
use plan::{Plan, Target};
use saved::SavedCluster;
use survey::LiveCluster;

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
    let mut saved = SavedCluster::open(config, &server, &order).await?;
    saved.archive = archive;

    let names = saved.apps.iter().map(|it| (it.app.id.clone(), it.app.name.clone())).collect();
    let teams = access::team_ids(&saved.client).await.with_context(|| "read the teams of the backup".into())?;
    if let Some(name) = &order.app {
        saved.narrow_to(&server, name).await?;
    } else {
        saved.leave_out_previews(&server).await?;
    }
    saved.take_stock(&server).await?;

    let live =
        LiveCluster::read(&cluster.client, &saved.apps).await.with_context(|| "read the cluster's apps".into())?;
    if let Some(name) = &order.new_name {
        let backup = plan::Backup { apps: &saved.apps, names: &names, teams: &teams, is_copy: false };
        let original = match plan::original(&backup, &live, &cluster.ids) {
            Some(app) => Some(copy_access::Original::read(&cluster.client, app).await?),
            None => None,
        };
        copy::rename(&mut saved, name, &cluster.domain, original.as_ref())?;
    }

    let backup = plan::Backup { apps: &saved.apps, names: &names, teams: &teams, is_copy: saved.is_copy };
    let plan = Plan::new(&backup, &live, &cluster.ids);
    if let [plan::AppPlan { saved: app, target: Target::Refused(reason), .. }] = &plan.apps[..]
        && saved.is_one_app
    {
        return Err(failure(format!("cannot restore {}: {reason}", app.app.name)));
    }

    send_line(&serde_json::to_string(&plan.describe(&live)).with_context(|| "write the plan".into())?)?;
    let is_confirmed = read_line(&mut input).await?.is_some_and(|reply| reply.trim() == CONFIRMED);
    let is_new_cluster = live.apps.iter().all(|it| it.app.is_system());
    let is_complete = !is_confirmed || carry_out_alone(&plan, &saved, &server, &cluster, is_new_cluster).await?;
    send_line(FINISHED)?;
    Ok(is_complete)
}

/// Like [`carry_out`], unless another restore is working on one of the apps.
async fn carry_out_alone<'a>(
    plan: &'a Plan<'a>,
    saved: &'a SavedCluster,
    server: &'a scratch::Server,
    cluster: &'a Cluster,
    is_new_cluster: bool,
) -> Result<bool> {
    let mut names = Vec::new();
    for app in plan.groups().into_iter().flatten() {
        names.push(app.existing().map_or(&app.saved.app.name, |it| &it.app.name).as_str());
    }

    let mut locks = lock::AppLocks::new(database::Databases::new(server, &cluster.env)?, names);
    if let Some(name) = locks.acquire().await? {
        report(&format!(
            "Nothing was changed: another restore is working on the app {name}. Wait until it has ended; \
             `flynn -a postgres ps` lists its job."
        ));
        return Ok(false);
    }

    tokio::select! {
        is_complete = Box::pin(carry_out(plan, saved, server, cluster, is_new_cluster)) => is_complete,
        never = locks.keep() => match never {},
    }
}

/// Returns `false` if an app was refused or has failed.
async fn carry_out<'a>(
    plan: &'a Plan<'a>,
    saved: &'a SavedCluster,
    server: &'a scratch::Server,
    cluster: &'a Cluster,
    is_new_cluster: bool,
) -> Result<bool> {
    let mut restore = app::Restore::new(saved, server, cluster, plan)?;
    let mut names = copy_teams(plan, saved, cluster, is_new_cluster).await?;
    restore.copy_shared_files().await;

    let mut is_complete = true;
    let mut restored = BTreeMap::new();
    for group in plan.groups() {
        match restore.group(&group).await {
            Ok(ids) => restored.extend(ids),
            Err(err) => {
                is_complete = false;
                let names: Vec<_> = group.iter().map(|it| it.saved.app.name.as_str()).collect();
                report(&format!("{}: {}", names.join(", "), flynn_types::error::with_causes(&err)));
            }
        }
    }
    for app in &plan.apps {
        if let Target::Refused(reason) = &app.target {
            is_complete = false;
            report(&format!("{}: not restored: {reason}.", app.saved.app.name));
        }
    }
    network::restore(saved, plan, &cluster.client, &restored, is_new_cluster)
        .await
        .with_context(|| "restore the network rules".into())?;

    // Roles and tokens find their apps by name, so the names are read only now.
    let apps = cluster.client.apps().await.with_context(|| "list the cluster's apps".into())?;
    for (saved_id, id) in restored {
        names.apps.extend(apps.iter().find(|app| app.id == id).map(|app| (saved_id, app.name.clone())));
    }
    if !saved.is_one_app {
        let tables =
            ["users", "team_domains", "audit_log", "notification_settings", "notification_channels", "catalogues"];
        access::copy(&saved.client, &cluster.client, &tables, &names).await?;
    }
    if !saved.is_copy {
        access::copy(&saved.client, &cluster.client, &["grants", "tokens", "repositories", "host_keys"], &names)
            .await?;
    }
    Ok(is_complete)
}

/// Only the restore of a whole backup into a new cluster changes the teams that exist.
async fn copy_teams<'a>(
    plan: &'a Plan<'a>,
    saved: &SavedCluster,
    cluster: &Cluster,
    is_new_cluster: bool,
) -> Result<access::Names<'a>> {
    let listing = || "list the cluster's teams".to_owned();
    let mut settled_teams: BTreeSet<_> =
        access::team_ids(&cluster.client).await.with_context(listing)?.into_keys().collect();
    if is_new_cluster && !saved.is_one_app {
        settled_teams.clear();
    }

    let names =
        access::Names { teams: &plan.teams, apps: BTreeMap::new(), settled_teams, is_one_app: saved.is_one_app };
    access::copy(&saved.client, &cluster.client, &["teams"], &names).await?;
    if !cluster.env.get("controller").is_some_and(|env| env.contains_key("OIDC_ISSUER")) {
        access::warn_of_missing_provider(&cluster.client).await.with_context(listing)?;
    }
    Ok(names)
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
    ids: ids::Ids,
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
        Ok(Self { client, domain, ids: ids::Ids(order.key.clone()), env })
    }
}
