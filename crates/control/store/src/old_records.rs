//! Removes the records of objects that were deleted long ago.
//!
//! A deletion only marks its record, because streams report the deletion from that record, and jobs and deployments still refer
//! to it. The records of releases and resources hold secrets, and each push, preview and backup adds some records.
//!
//! Each file in `old_records/` removes a batch of one kind, with the rows that mean nothing without it, and names what still
//! needs such a record. A new foreign key to one of these tables needs a line there, and a test checks that.
//!
//! The record of an app is never removed. Developers can choose the id of a new app, which would inherit the network links, the
//! entries in the audit log and the restores of the earlier app with that id.
//!
//! **Invariant:** no data, no file and nothing that can be undeleted depends on a removed record.

use chrono::{DateTime, TimeDelta, Utc};
use sqlx::PgConnection;

use crate::error::Result;

/// For how many days events are kept. The records that they name are kept equally long, so that they can be looked up.
pub const HISTORY_DAYS: u32 = 90;

/// Keeps each statement short, although a release takes the rows of four other tables with it.
const BATCH_SIZE: i64 = 200;

/// The kinds of which no backup has a copy that is restored by their id. A kind comes before those that it refers to.
const PLAIN_KINDS: [&str; 6] = [
    include_str!("old_records/releases.sql"),
    include_str!("old_records/artifacts.sql"),
    include_str!("old_records/managed_certificates.sql"),
    include_str!("old_records/http_routes.sql"),
    include_str!("old_records/tcp_routes.sql"),
    include_str!("old_records/certificates.sql"),
];

/// A restore finds the copies of these kinds through their records.
const BACKED_UP_KINDS: [&str; 2] = [include_str!("old_records/volumes.sql"), include_str!("old_records/resources.sql")];

/// Removes some of the records that were marked at least `min_age` ago, and returns their number. Call it until it returns 0.
///
/// Several controllers may do this at once, because each statement skips the rows that another one has locked.
pub async fn remove_batch(sql: &mut PgConnection, min_age: TimeDelta) -> Result<u64> {
    let limits = sqlx::query_as("SELECT now() - $1, least(now() - $1, min(created_at)) FROM stored_backups");
    let (old_enough, before_all_backups): (DateTime<Utc>, DateTime<Utc>) =
        limits.bind(min_age).fetch_one(&mut *sql).await?;

    let mut removed = 0;
    for statement in PLAIN_KINDS {
        removed += remove(sql, statement, old_enough).await?;
    }
    for statement in BACKED_UP_KINDS {
        removed += remove(sql, statement, before_all_backups).await?;
    }
    Ok(removed)
}

async fn remove(sql: &mut PgConnection, statement: &'static str, marked_before: DateTime<Utc>) -> Result<u64> {
    // These statements run once an hour, so the server need not keep their plans in its memory.
    let delete = sqlx::query(statement).persistent(false).bind(marked_before).bind(BATCH_SIZE);
    Ok(delete.execute(sql).await?.rows_affected())
}
