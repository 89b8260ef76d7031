//! Replays the archived log of each server once a week, as a restore would, and discards the dump.

use std::time::Duration;

use chrono::{DateTime, Datelike as _, TimeDelta, Utc};
use flynn_background::Outcome;
use flynn_core::ApiState;
use flynn_destination::log_index::LoggedDatabase;
use flynn_instances::tenant;
use flynn_store as store;
use flynn_store::{Error, Result};
use futures_util::{FutureExt as _, TryStreamExt as _};
use sqlx::PgConnection;
use tracing::info;

use crate::exclusive::exclusively;
use crate::failure::failure;
use crate::{archived_log, logged_databases, proof, queries, source};

/// By then the server has some log to replay, and the first backup has freed its scratch servers.
const FIRST_DELAY: TimeDelta = TimeDelta::minutes(20);
const PROOF_INTERVAL: TimeDelta = TimeDelta::days(7);
/// Each attempt downloads the whole server. A backup brings the next attempt forward, so that an operator can ask for one.
const RETRY_DELAY: TimeDelta = TimeDelta::hours(6);
/// The proofs of all other servers wait meanwhile.
const PROOF_TIMEOUT: Duration = Duration::from_secs(6 * 3600);

/// The proofs of one server's archive.
pub(crate) struct History {
    pub(crate) server: String,
    first_base_at: DateTime<Utc>,
    tried_at: Option<DateTime<Utc>>,
    /// Is empty unless the last proof has failed.
    pub(crate) error: String,
}

impl History {
    fn is_due(&self, last_backup: Option<DateTime<Utc>>, now: DateTime<Utc>) -> bool {
        match self.tried_at {
            None => now - self.first_base_at > FIRST_DELAY,
            Some(tried_at) if self.error.is_empty() => now - tried_at > PROOF_INTERVAL,
            Some(tried_at) => now - tried_at > RETRY_DELAY || last_backup > Some(tried_at),
        }
    }
}

/// Returns the history of each server in use that has a base copy.
pub(crate) async fn histories(sql: &mut PgConnection) -> Result<Vec<History>> {
    // A proof from before the first base copy was that of another destination, or of the cluster that this one has replaced.
    let rows = sqlx::query_as::<_, (String, DateTime<Utc>, Option<DateTime<Utc>>, String)>(
        "SELECT b.instance, first_base_at, tried_at, coalesce(error, '')
         FROM (SELECT instance, min(at) AS first_base_at FROM archived_logs WHERE is_base GROUP BY instance) b
         LEFT JOIN replay_proofs p ON p.instance = b.instance AND tried_at > first_base_at
         WHERE b.instance = ANY($1) ORDER BY tried_at NULLS FIRST",
    );
    let servers = logged_databases::servers(sql).await?;

    let mut histories = Vec::new();
    for (server, first_base_at, tried_at, error) in rows.bind(servers).fetch_all(sql).await? {
        histories.push(History { server, first_base_at, tried_at, error });
    }
    Ok(histories)
}

pub(crate) async fn pass(api: ApiState) -> Result<Outcome> {
    if due_servers(&mut *api.sql().await?).await?.is_empty() {
        return Ok(Outcome::Done);
    }
    exclusively(&api, "replay-proofs", prove_all(&api)).await
}

async fn due_servers(sql: &mut PgConnection) -> Result<Vec<String>> {
    // The scratch servers of a backup need the same room.
    let backups = queries::list(sql).await?;
    if backups.iter().any(|record| !record.backup.state.is_final()) {
        return Ok(Vec::new());
    }

    let last_backup = backups.first().and_then(|record| record.backup.created_at.0);
    let mut histories = histories(sql).await?;
    histories.retain(|history| history.is_due(last_backup, Utc::now()));
    Ok(histories.into_iter().map(|history| history.server).collect())
}

async fn prove_all(api: &ApiState) -> Result<()> {
    let servers = due_servers(&mut *api.sql().await?).await?;
    for server in servers {
        // The alarm about the newest restorable time reports a server that has nothing to replay.
        let Some((database, time)) = choose_trial(&mut *api.sql().await?, &server).await? else { continue };

        let proving = tokio::time::timeout(PROOF_TIMEOUT, prove(api, &database, time).boxed());
        let outcome = proving.await.unwrap_or_else(|_| Err(failure("it took more than 6 hours")));
        let error = outcome.err().map(Error::message).unwrap_or_default();
        info!(server, resource = database.resource, error, "a trial replay has ended");

        let upsert = sqlx::query(
            "INSERT INTO replay_proofs VALUES ($1, now(), $2) ON CONFLICT (instance) DO UPDATE SET tried_at = now(), error = $2",
        );
        upsert.bind(&server).bind(queries::one_line(&error)).execute(&mut *api.sql().await?).await?;
    }
    Ok(())
}

/// Returns the newest restorable time, and a database that existed then. The databases of a server take turns by the week.
async fn choose_trial(sql: &mut PgConnection, server: &str) -> Result<Option<(LoggedDatabase, DateTime<Utc>)>> {
    let ranges = archived_log::ranges(sql, server, DateTime::UNIX_EPOCH).await?;
    let Some(time) = ranges.last().and_then(|range| range.to.0) else { return Ok(None) };

    let mut databases = logged_databases::list(sql).await?;
    databases.retain(|it| it.server == server && it.created_at + TimeDelta::seconds(1) < time);
    let week = time.num_days_from_ce().unsigned_abs() as usize / 7;
    Ok(week.checked_rem(databases.len()).map(|index| (databases.swap_remove(index), time)))
}

async fn prove(api: &ApiState, database: &LoggedDatabase, time: DateTime<Utc>) -> Result<()> {
    let log_bytes = size_of_log(&mut *api.sql().await?, &database.server, time).await?;
    proof::check_room(api, size_of_server(api, &database.server).await? + log_bytes).await?;

    let resource = store::resource::get(&mut *api.sql().await?, store::parse_uuid(&database.resource)?).await?;
    let dump = source::from_log(api, &resource, time).boxed().await?;
    Ok(dump.try_for_each(|_| std::future::ready(Ok(()))).await?)
}

/// A replay unpacks all its pieces before it starts.
async fn size_of_log(sql: &mut PgConnection, server: &str, time: DateTime<Utc>) -> Result<u64> {
    let ids: Vec<_> =
        archived_log::needed_for(sql, server, time).await?.into_iter().flatten().map(|it| it.id).collect();
    let query = "SELECT coalesce(sum(size_bytes), 0)::bigint FROM archived_logs WHERE id = ANY($1) AND NOT is_base";
    let bytes: i64 = sqlx::query_scalar(query).bind(ids).fetch_one(sql).await?;
    Ok(bytes.unsigned_abs())
}

/// A replay unpacks all databases of the server, also those of the platform.
async fn size_of_server(api: &ApiState, server: &str) -> Result<u64> {
    let mut resources = store::resource::list(&mut *api.sql().await?).await?;
    resources.retain(|resource| source::server_of(resource).0 == server);

    let mut size_bytes = 0;
    for resource in &resources {
        // The resources of other providers have no client.
        let Ok(tenant) = tenant::client(api, resource).await else { continue };
        size_bytes += tenant.usage().await.map_or(0, |usage| usage.size_bytes);
    }
    Ok(size_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hour(hours: i64) -> DateTime<Utc> {
        DateTime::UNIX_EPOCH + TimeDelta::hours(hours)
    }

    #[test]
    fn a_log_is_replayed_soon_then_weekly_and_after_a_failure_sooner() {
        let history = |tried_at: Option<i64>, error: &str| History {
            server: String::new(),
            first_base_at: hour(0),
            tried_at: tried_at.map(hour),
            error: error.to_owned(),
        };

        for (history, last_backup, not_yet, due) in [
            (history(None, ""), Some(0), 0, 1),
            (history(Some(1), ""), Some(24), 169, 170),
            (history(Some(1), "no room"), Some(0), 7, 8),
        ] {
            let is_due = |now| history.is_due(last_backup.map(hour), hour(now));
            assert!(!is_due(not_yet) && is_due(due), "{due}");
        }
        assert!(history(Some(1), "no room").is_due(Some(hour(2)), hour(2)), "an operator has asked for a backup");
    }
}
