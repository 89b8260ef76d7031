//! A change: one transaction, and the events that report it.

use std::fmt::Display;

use flynn_database::encryption::encrypt_json;
use flynn_types::controller::EventType;
use serde::Serialize;
use sqlx::types::Json;
use sqlx::{PgConnection, PgPool, Postgres, Transaction};

use crate::audit;
use crate::draft::{self, with};
use crate::error::Result;
use crate::id::AppUuid;

/// Adds the request's entry to its first transaction.
pub(crate) async fn write_with_change(sql: &mut PgConnection) -> Result<()> {
    match with(|draft| std::mem::take(&mut draft.is_due).then(|| draft.clone())) {
        Some(draft) => audit::write(sql, &draft).await,
        None => Ok(()),
    }
}

/// Lets streams distinguish created objects from updated ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Op {
    Create,
    Update,
}

impl Op {
    fn as_str(self) -> &'static str {
        match self {
            Self::Create => "op_create",
            Self::Update => "op_update",
        }
    }
}

/// An event that is not stored yet.
pub struct NewEvent {
    kind: EventType,
    object_id: String,
    app_id: Option<AppUuid>,
    data: Json<serde_json::Value>,
    op: Option<Op>,
    unique_id: Option<String>,
}

impl NewEvent {
    /// Creates an event without an app. `data` is the object after the change.
    pub fn new(kind: EventType, object_id: impl Display, data: &impl Serialize) -> Self {
        let data = encrypt_json("data", data);
        Self { kind, object_id: object_id.to_string(), app_id: None, data, op: None, unique_id: None }
    }

    pub fn app(mut self, app_id: impl Into<Option<AppUuid>>) -> Self {
        self.app_id = app_id.into();
        self
    }

    /// Sets the app from the string id of a wire object. An empty or malformed id sets no app.
    pub fn app_str(self, app_id: &str) -> Self {
        self.app(app_id.parse::<AppUuid>().ok())
    }

    pub fn op(mut self, op: Op) -> Self {
        self.op = Some(op);
        self
    }

    /// Drops the event if another one has the same `unique_id`.
    pub fn unique(mut self, unique_id: String) -> Self {
        self.unique_id = Some(unique_id);
        self
    }

    /// Writes the event without a [`Change`]. Call this last in a transaction: it takes the lock that orders events.
    pub async fn insert(self, sql: &mut PgConnection) -> sqlx::Result<()> {
        let insert = sqlx::query(
            "INSERT INTO events (app_id, object_type, object_id, unique_id, data, op, author)
             VALUES ($1, $2, $3, $4, $5, $6, $7) ON CONFLICT (unique_id) DO NOTHING",
        );
        let insert = insert.bind(self.app_id).bind(self.kind.as_str()).bind(self.object_id);
        let insert = insert.bind(self.unique_id).bind(self.data).bind(self.op.map(Op::as_str));
        insert.bind(draft::author()).execute(sql).await.map(drop)
    }
}

/// A transaction. Its events are written at its very end: their ids are drawn under a lock that is held until it is
/// committed, which makes the order of ids the order in which readers see them (migration 1001).
pub struct Change {
    transaction: Transaction<'static, Postgres>,
    events: Vec<NewEvent>,
    /// App ids with lines for their logs.
    log_lines: Vec<(String, String)>,
}

impl Change {
    pub async fn begin(pool: &PgPool) -> Result<Self> {
        Ok(Self { transaction: flynn_database::begin(pool).await?, events: Vec::new(), log_lines: Vec::new() })
    }

    pub fn sql(&mut self) -> &mut PgConnection {
        &mut self.transaction
    }

    pub fn emit(&mut self, event: NewEvent) {
        self.events.push(event);
    }

    /// Adds a line to an app's log once the change is committed.
    pub fn log(&mut self, app_id: &str, text: String) {
        self.log_lines.push((app_id.to_owned(), text));
    }

    pub async fn commit(mut self) -> Result<()> {
        write_with_change(&mut self.transaction).await?;
        for event in self.events {
            event.insert(&mut self.transaction).await?;
        }
        self.transaction.commit().await?;

        for (app_id, text) in self.log_lines {
            flynn_app_log::write(&app_id, text);
        }
        Ok(())
    }
}
