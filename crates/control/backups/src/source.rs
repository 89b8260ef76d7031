//! Gets the data of one database: as it is, from a stored backup, or from the archived log.

use std::io;
use std::time::Duration;

use chrono::{DateTime, Utc};
use flynn_backup_plan::logs::{Archived, KEPT_TIME, check_objects};
use flynn_core::{ApiState, resources};
use flynn_destination::Bucket;
use flynn_destination::copies::ItemData;
use flynn_destination::streams::{self, Chunks};
use flynn_instances::request_error;
use flynn_instances::tenant::{self, PendingDump};
use flynn_store as store;
use flynn_store::{Result, invalid};
use flynn_types::backup::{ArchiveGap, TimeRange};
use flynn_types::controller::Resource;
use flynn_types::database::DatabaseLimits;
use flynn_types::engine::{PLATFORM_SERVER, ResourceOptions, TenantId};
use futures_util::{StreamExt as _, TryStreamExt as _};
use sqlx::PgConnection;

use crate::driver::LogDriver;
use crate::failure::failure;
use crate::log_archive::PIECE_INTERVAL;
use crate::{archived_log, job, queries, stored_data};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A week has 20,000 pieces, most of them tiny, so a replay mostly waits for answers. A large object buffers up to 50 MB.
const MAX_OPEN_OBJECTS: usize = 4;

/// Returns the dump that the options ask for, with the limits of the database.
pub fn dump_of<'a>(api: &'a ApiState, original: &'a Resource, options: &'a ResourceOptions) -> PendingDump<'a> {
    Box::pin(read_dump(api, original, options))
}

async fn read_dump(api: &ApiState, original: &Resource, options: &ResourceOptions) -> Result<(Chunks, DatabaseLimits)> {
    if let Some(backup) = &options.backup {
        return from_backup(api, original, backup).await;
    }

    let limits = async { Ok(tenant::client(api, original).await?.usage().await.map_err(request_error)?.own_limits) };
    let limits: Result<DatabaseLimits> = limits.await;
    match options.at {
        Some(time) => {
            // The original's server may be what was lost, and the log has no limits.
            let limits = match limits {
                Ok(limits) => limits,
                Err(_) => stored_data::last_limits(api, &original.id).await?,
            };
            Ok((from_log(api, original, time.0.unwrap_or_default()).await?, limits))
        }
        None => {
            // The load verifies the copy by these counts.
            let dump = tenant::client(api, original).await?.dump_with_counts(true).await.map_err(request_error)?;
            Ok((streams::from_body(dump.bytes), limits?))
        }
    }
}

async fn from_backup(api: &ApiState, original: &Resource, reference: &str) -> Result<(Chunks, DatabaseLimits)> {
    let ItemData { mut contents, data } = stored_data::open_item(api, "resource", &original.id, reference).await?;
    let saved = contents.databases.pop().ok_or_else(|| failure("the copy is not that of a database"))?;

    let dump = match saved.member() {
        Some(member) => streams::unpacked(&member, data),
        None => {
            let (user, database) = names_of(original);
            job::run_tool(api, PLATFORM_SERVER, &["scratch", "extract", user, database], &[], data).await?
        }
    };
    Ok((dump, saved.limits))
}

/// Returns the user and the database, with which the ids of all our providers end.
pub(crate) fn names_of(resource: &Resource) -> (&str, &str) {
    resource.external_id.rsplit('/').next().and_then(|names| names.split_once(':')).unwrap_or_default()
}

/// Returns the app and the process type of a resource's server.
pub(crate) fn server_of(resource: &Resource) -> (String, &'static str) {
    match TenantId::parse(&resource.external_id) {
        Some(id) => (id.instance.to_string(), id.instance.engine.process),
        None => (PLATFORM_SERVER.to_owned(), PLATFORM_SERVER),
    }
}

/// Returns the gaps of the time that the archive must cover.
pub(crate) async fn archive_gaps(sql: &mut PgConnection, resource: &Resource) -> Result<Vec<ArchiveGap>> {
    if !resources::is_in_our_server(&store::resource::get_provider(sql, &resource.provider_id).await?, resource) {
        return Ok(Vec::new());
    }
    let created_at = resource.created_at.and_then(|time| time.0).unwrap_or_default();
    crate::log_gaps::list(sql, &server_of(resource).0, created_at.max(Utc::now() - KEPT_TIME)).await
}

pub(crate) async fn restorable_times(sql: &mut PgConnection, resource: &Resource) -> Result<Vec<TimeRange>> {
    if !resources::is_in_our_server(&store::resource::get_provider(sql, &resource.provider_id).await?, resource) {
        return Ok(Vec::new());
    }
    archived_log::ranges(sql, &server_of(resource).0, resource.created_at.and_then(|time| time.0).unwrap_or_default())
        .await
}

pub(crate) async fn from_log(api: &ApiState, original: &Resource, time: DateTime<Utc>) -> Result<Chunks> {
    let (server, engine) = server_of(original);
    if !["postgres", "mariadb"].contains(&engine) {
        return Err(invalid("", "only PostgreSQL and MySQL can be restored to a time: restore a backup instead"));
    }
    let destination = queries::plan(&mut *api.sql().await?).await?.settings.destination;
    let destination =
        destination.ok_or_else(|| invalid("", "logs are archived only once backups have a destination"))?;
    let driver = LogDriver { api: api.clone(), bucket: Bucket::open_for_transfers(&destination)?, destination };

    // After a loss, the refusal then names the times that are left, and the archiver starts again at once.
    Box::pin(check_objects(&driver, &server)).await?;
    wait_until_archived(api, original, time).await?;
    let needed = archived_log::needed_for(&mut *api.sql().await?, &server, time).await?;
    let needed = needed.ok_or_else(|| failure("that part of the log has just expired"))?;
    replay(api, driver.bucket, needed, original, time, &[]).await
}

/// Starts the job that replays a base copy and its pieces up to a time. Returns the job's output.
pub(crate) async fn replay(
    api: &ApiState,
    bucket: Bucket,
    needed: Vec<Archived>,
    original: &Resource,
    time: DateTime<Utc>,
    more_env: &[(&str, &str)],
) -> Result<Chunks> {
    let (server, engine) = server_of(original);

    // In the frames of `flynn_sirenia::log_archive`, which the pieces have already.
    let input = streams::from_task(|output| async move {
        let opening = futures_util::stream::iter(needed).map(|archived| open(bucket.clone(), archived));
        let mut objects = opening.buffered(MAX_OPEN_OBJECTS).boxed();
        while let Some((archived, mut chunks)) = objects.try_next().await? {
            while let Some(chunk) = chunks.try_next().await? {
                if archived.is_base {
                    output.0.send(format!("- 0 {}\n", chunk.len()).into()).await.map_err(io::Error::other)?;
                }
                output.0.send(chunk).await.map_err(io::Error::other)?;
            }
        }
        output.0.send("end 0 0\n".into()).await.map_err(io::Error::other)
    });

    let ((user, database), time) = (names_of(original), time.format("%F %T%.6f").to_string());
    let env = [("TARGET_TIME", &*time), ("TENANT_USER", user), ("TENANT_DATABASE", database)];
    job::run_tool(api, &server, &["scratch", "replay", engine], &[&env, more_env].concat(), input).await
}

async fn open(bucket: Bucket, archived: Archived) -> io::Result<(Archived, Chunks)> {
    let chunks = streams::decompress(bucket.read(&archived.object_name()).await?);
    Ok((archived, chunks))
}

/// A time of the last minute may still be on its way to the destination.
async fn wait_until_archived(api: &ApiState, resource: &Resource, time: DateTime<Utc>) -> Result<()> {
    api.wakeups.backups.wake();
    loop {
        let ranges = restorable_times(&mut *api.sql().await?, resource).await?;
        if ranges.iter().any(|range| (range.from.0..=range.to.0).contains(&Some(time))) {
            return Ok(());
        }

        let is_recent = (time - PIECE_INTERVAL..time + PIECE_INTERVAL * 3).contains(&Utc::now());
        if !is_recent || ranges.last().is_some_and(|last| last.to.0 > Some(time)) {
            let ranges: Vec<_> = ranges.iter().map(|range| format!("{} to {}", range.from, range.to)).collect();
            let known = if ranges.is_empty() { "nothing yet".to_owned() } else { ranges.join(", ") };
            return Err(invalid(
                "",
                format!("{} cannot be restored: the archive of this resource has {known}", time.format("%FT%TZ")),
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
