//! Names the app whose open transaction keeps a backup waiting, and gives up after a while.

use std::io::Write as _;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use flynn_database::owners;
use flynn_discoverd_client::Client;
use sqlx::postgres::PgConnectOptions;

use crate::component::var;

const DEFAULT_LOCK_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the owner of the database in which the dump waits, a process that it waits for, and the seconds so far.
const WAITING: &str = "SELECT pg_get_userbyid(datdba)::text, blocker, extract(epoch FROM now() - waitstart)::int8
    FROM pg_stat_activity JOIN pg_locks USING (pid) JOIN pg_database ON pg_database.oid = datid, unnest(pg_blocking_pids(pid)) blocker
    WHERE application_name = $1 AND NOT granted AND waitstart < now() - interval '1 s' LIMIT 1";

/// Returns only with the reason why the backup must fail. The dump's connections have the name `application`.
pub(super) async fn watch(options: &PgConnectOptions, discovery: &Client, application: &str) -> anyhow::Result<()> {
    let timeout_seconds = match var("BACKUP_LOCK_TIMEOUT") {
        Some(text) => text.parse().context("BACKUP_LOCK_TIMEOUT of the app postgres must be a number of seconds")?,
        None => DEFAULT_LOCK_TIMEOUT.as_secs(),
    };
    let mut sql = flynn_database::connect(&options.clone().database("postgres")).await?;
    let mut reported = None;

    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let waiting: Option<(String, i32, i64)> =
            sqlx::query_as(WAITING).bind(application).fetch_optional(&mut sql).await?;
        let Some((role, blocker, seconds)) = waiting else { continue };

        let app = app_of(options, discovery, &role).await;
        let holder = app.as_ref().map_or_else(|| format!("the role {role}"), |app| format!("the app {app}"));
        if reported.replace(blocker) != Some(blocker) {
            let _ = writeln!(
                std::io::stderr(),
                "waiting up to {timeout_seconds} s for a transaction of {holder}, which has locked a table"
            );
        }
        if seconds.unsigned_abs() >= timeout_seconds {
            let app = app.as_deref().unwrap_or("postgres");
            return Err(anyhow!(
                "a transaction of {holder} has kept a table locked for {timeout_seconds} s. To end it, type: \
                 flynn -a {app} pg psql -- -c 'SELECT pg_terminate_backend({blocker})'"
            ));
        }
    }
}

async fn app_of(options: &PgConnectOptions, discovery: &Client, role: &str) -> Option<String> {
    let database = owners::controller_database(discovery).await.ok()??;
    let mut sql = flynn_database::connect(&options.clone().database(&database)).await.ok()?;
    let owner = owners::by_role(&mut sql).await.ok().and_then(|mut owners| owners.remove(role));
    let _ = sqlx::Connection::close(sql).await; // only a courtesy
    owner?.apps.into_iter().next()
}
