//! Reads from the start of a dump what the dump lacks.

use std::io;

use flynn_destination::streams::{self, Chunks};
use futures_util::{StreamExt as _, TryStreamExt as _};

/// The app has lost data already, so `latest` must stand for an earlier copy.
pub(crate) const UNFINISHED_RESTORE: &str =
    "a part of the data, because `flynn mysql restore` was running or had been killed: repeat that restore";
pub(crate) const NO_SNAPSHOT: &str =
    "perhaps some of the writes during the dump, because the server is of an earlier release: update the cluster";
pub(crate) const UNLOGGED_ROWS: &str = "the rows of unlogged tables, because the server has no primary";
/// The start of an omission that `dump-flynn-mysql` reports.
pub(crate) const TABLE_HISTORY: &str = "the history of the table ";

/// MySQL's comments quote the queries of stale views.
const MAX_HEAD_BYTES: usize = 4 << 20;
/// A list for people. The dump has all names.
const MAX_OMISSIONS: usize = 20;
/// The comments of `dump-flynn-mysql` come before this statement.
const MYSQL_HEAD_END: &[u8] = b"\n/*!40101 SET ";
/// A field in the first line of PostgreSQL's dump.
const POSTGRES_UNLOGGED_ROWS: &[u8] = br#"{"lacks_unlogged_rows":true"#;
/// A field in the header of MongoDB's archive.
const MONGODB_SNAPSHOT: &[u8] = b"\x08snapshot\0\x01";
/// The first terminator of an archive follows its header and the list of its collections.
const MONGODB_HEAD_END: &[u8] = b"\xff\xff\xff\xff";

/// Returns the omissions, each with its reason, and the whole dump.
pub(crate) async fn read(provider: &str, dump: Chunks) -> io::Result<(Vec<String>, Chunks)> {
    let (end, omissions_in): (&[u8], fn(&[u8]) -> _) = match provider {
        "postgres" => (b"\n", of_postgres),
        "mysql" => (MYSQL_HEAD_END, of_mysql),
        "mongodb" => (MONGODB_HEAD_END, of_mongodb),
        _ => return Ok((Vec::new(), dump)),
    };

    let (mut dump, mut head) = (dump.fuse(), Vec::new());
    while head.len() < MAX_HEAD_BYTES
        && memchr::memmem::find(&head, end).is_none()
        && let Some(chunk) = dump.try_next().await?
    {
        head.extend_from_slice(&chunk);
    }

    // Rows may look like comments.
    let start = &head[..memchr::memmem::find(&head, end).unwrap_or(head.len())];
    let omissions = omissions_in(start);
    Ok((omissions, streams::from_bytes(head).chain(dump).boxed()))
}

fn of_postgres(head: &[u8]) -> Vec<String> {
    if head.starts_with(POSTGRES_UNLOGGED_ROWS) { vec![UNLOGGED_ROWS.to_owned()] } else { Vec::new() }
}

fn of_mysql(head: &[u8]) -> Vec<String> {
    let mut omissions = Vec::new();
    for line in String::from_utf8_lossy(head).lines() {
        if line.starts_with("-- A restore of this database has not finished") {
            omissions.push(UNFINISHED_RESTORE.to_owned());
        } else if let Some((object, rest)) = line.strip_prefix("-- The ").and_then(|it| it.split_once(" is left out, "))
        {
            let reason = rest.split([':', '.']).next().unwrap_or_default();
            omissions.push(format!("the {object}, {reason}"));
        }
    }

    if omissions.len() > MAX_OMISSIONS {
        let rest = omissions.split_off(MAX_OMISSIONS).len();
        omissions.push(format!("{rest} more, which the comments of the dump name"));
    }
    omissions
}

fn of_mongodb(head: &[u8]) -> Vec<String> {
    match memchr::memmem::find(head, MONGODB_SNAPSHOT) {
        Some(_) => Vec::new(),
        None => vec![NO_SNAPSHOT.to_owned()],
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    async fn omissions_of(provider: &str, dump: &'static [u8]) -> Vec<String> {
        let chunks = stream::iter(dump.chunks(3)).map(|chunk| Ok(chunk.into()));
        let (omissions, whole) = read(provider, chunks.boxed()).await.unwrap();
        assert_eq!(whole.try_collect::<Vec<_>>().await.unwrap().concat(), dump);
        omissions
    }

    #[tokio::test]
    async fn a_copy_of_mysql_names_stale_views_and_lost_history() {
        let dump = b"-- MariaDB dump 10.19
-- A restore of this database has not finished, so its data may be incomplete.
-- The view `v` is left out, because it refers to something that no longer exists: select 'secret'
-- The history of the table `t` is left out, because an app may not load it.
/*!40101 SET NAMES utf8mb4 */;
-- The comment of a routine is left out, too.
";
        let expected = [
            UNFINISHED_RESTORE,
            "the view `v`, because it refers to something that no longer exists",
            "the history of the table `t`, because an app may not load it",
        ];
        assert_eq!(omissions_of("mysql", dump).await, expected);
    }

    #[tokio::test]
    async fn only_a_snapshot_of_mongodb_is_certain() {
        assert!(omissions_of("mongodb", b"header\x08snapshot\0\x01\0\xff\xff\xff\xff").await.is_empty());
        assert_eq!(omissions_of("mongodb", b"header\0\xff\xff\xff\xff\x08snapshot\0\x01").await, [NO_SNAPSHOT]);
    }
}
