//! The table `backends`: settings of the backends that blobs are in.

use std::collections::{BTreeMap, BTreeSet};

use sqlx::PgConnection;
use sqlx::types::Json;
use tracing::warn;

use super::POSTGRES;
use super::settings::{Definition, Kind};

/// Hours to keep settings that no blob needs and no process uses.
const RETENTION_HOURS: i32 = 1;
/// Number of blobs by which a store is recognised at a new endpoint.
const SAMPLE_SIZE: i64 = 5;

/// Settings that a backend was used with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    /// The name used in `files.backend`.
    pub(crate) name: String,
    /// `None` when this version does not understand them.
    pub(crate) definition: Option<Definition>,
    /// Whether it is the most recent default backend.
    pub(crate) is_default: bool,
}

/// The backends according to the database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoredBackends {
    pub(crate) records: Vec<Record>,
    /// The names that occur in `files.backend`.
    pub(crate) used: BTreeSet<String>,
}

/// Maps a configured backend to its name in the database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RecordedName {
    /// Its blobs are recorded under this name.
    Resolved(String),
    /// `old` has blobs at a store of the same kind with the same bucket at another address. When that is the same
    /// store, its name stays; else the blobs of this one are recorded as `new`.
    Moved { old: String, new: String },
}

impl StoredBackends {
    pub(crate) async fn read(connection: &mut PgConnection) -> Result<Self, sqlx::Error> {
        let records = sqlx::query_as("SELECT name, parameters, is_default FROM backends ORDER BY name");
        let records: Vec<Row> = records.fetch_all(&mut *connection).await?;
        let used = sqlx::query_scalar("SELECT DISTINCT backend FROM files WHERE backend <> $1");
        let used: Vec<String> = used.bind(POSTGRES).fetch_all(connection).await?;
        Ok(Self { records: records.into_iter().map(record).collect(), used: used.into_iter().collect() })
    }

    pub(crate) fn record(&self, name: &str) -> Option<&Record> {
        self.records.iter().find(|record| record.name == name)
    }

    /// Finds the name under which a configured backend's blobs are recorded. A configured name can change its location,
    /// as `s3` does with a new bucket. A recorded name never does, even while it has no blobs, because another process
    /// may be about to write some.
    pub(crate) fn name_of(&self, configured: &str, kind: &Kind) -> RecordedName {
        let Some(record) = self.record(configured) else {
            // Blobs without a record were written by versions that kept none.
            let same = (!self.used.contains(configured)).then(|| self.name_by_location(kind)).flatten();
            return RecordedName::Resolved(same.unwrap_or(configured).to_owned());
        };
        let recorded = record.definition.as_ref().map(|definition| &definition.kind);
        if recorded.is_some_and(|recorded| recorded.is_same_location(kind)) {
            return RecordedName::Resolved(configured.to_owned());
        }
        if let Some(same) = self.name_by_location(kind) {
            return RecordedName::Resolved(same.to_owned());
        }
        let is_free = |name: &String| self.record(name).is_none() && !self.used.contains(name);
        let new = (2_u32..).map(|number| format!("{configured}-{number}")).find(is_free);
        let (old, new) = (configured.to_owned(), new.unwrap_or_default());
        if recorded.is_some_and(|recorded| recorded.may_be_same_store(kind)) {
            RecordedName::Moved { old, new }
        } else {
            RecordedName::Resolved(new)
        }
    }

    fn name_by_location(&self, kind: &Kind) -> Option<&str> {
        let same =
            |record: &&Record| record.definition.as_ref().is_some_and(|recorded| recorded.kind.is_same_location(kind));
        self.records.iter().find(same).map(|record| &*record.name)
    }
}

type Row = (String, Json<BTreeMap<String, String>>, bool);

fn record((name, Json(parameters), is_default): Row) -> Record {
    let definition = Definition::read(&name, parameters);
    if let Err(err) = &definition {
        warn!(name, %err, "the recorded settings of a backend cannot be used");
    }
    Record { name, definition: definition.ok(), is_default }
}

pub(crate) async fn find(connection: &mut PgConnection, name: &str) -> Result<Option<Record>, sqlx::Error> {
    let query = sqlx::query_as("SELECT name, parameters, is_default FROM backends WHERE name = $1");
    Ok(query.bind(name).fetch_optional(connection).await?.map(record))
}

/// Records the settings of backends, and which of them, if any, is the default.
pub(crate) async fn save(
    connection: &mut PgConnection,
    used: &BTreeMap<String, Definition>,
    default: &str,
) -> Result<(), sqlx::Error> {
    sqlx::query("UPDATE backends SET is_default = false WHERE is_default AND name <> $1")
        .bind(default)
        .execute(&mut *connection)
        .await?;
    for (name, definition) in used {
        let insert = sqlx::query(
            "INSERT INTO backends (name, parameters, is_default) VALUES ($1, $2, $3)
             ON CONFLICT (name) DO UPDATE
             SET parameters = excluded.parameters, is_default = excluded.is_default, updated_at = now()",
        );
        let insert = insert.bind(name).bind(Json(&definition.parameters)).bind(name == default);
        insert.execute(&mut *connection).await?;
    }
    Ok(())
}

/// Returns some of the newest blobs of a backend.
pub(crate) async fn sample(connection: &mut PgConnection, name: &str) -> Result<Vec<uuid::Uuid>, sqlx::Error> {
    let query = sqlx::query_scalar(
        "SELECT external_id FROM files WHERE backend = $1 AND deleted_at IS NULL AND external_id IS NOT NULL
         ORDER BY created_at DESC LIMIT $2",
    );
    query.bind(name).bind(SAMPLE_SIZE).fetch_all(connection).await
}

/// Deletes the settings of backends that have no blobs and were not refreshed recently.
pub(crate) async fn forget_unused(connection: &mut PgConnection) -> Result<(), sqlx::Error> {
    let delete = sqlx::query_scalar::<_, String>(
        "DELETE FROM backends WHERE updated_at < now() - make_interval(hours => $1)
             AND NOT EXISTS (SELECT FROM files WHERE backend = backends.name) RETURNING name",
    );
    for name in delete.bind(RETENTION_HOURS).fetch_all(connection).await? {
        tracing::info!(name, "deleted the settings of an unused backend");
    }
    Ok(())
}
