//! Writes rows to the controller's `events` table.

use flynn_database::encryption::encrypt_json;
use flynn_types::controller::EventType;
use flynn_types::id::AppId;
use serde::Serialize;
use sqlx::PgConnection;
use sqlx::types::Json;
use uuid::Uuid;

/// An event that is not stored yet.
pub(crate) struct NewEvent {
    kind: EventType,
    object_id: String,
    app: Option<Uuid>,
    data: Json<serde_json::Value>,
    op: Option<&'static str>,
}

impl NewEvent {
    pub(crate) fn new(kind: EventType, object_id: &str, data: &impl Serialize) -> Self {
        let data = encrypt_json("data", data);
        Self { kind, object_id: object_id.to_owned(), app: None, data, op: None }
    }

    /// Attaches the event to an app, unless the id is malformed.
    pub(crate) fn app(self, app: &AppId) -> Self {
        Self { app: app.uuid(), ..self }
    }

    /// Marks the event as an update of an existing object.
    pub(crate) fn update(self) -> Self {
        Self { op: Some("op_update"), ..self }
    }
}

/// Writes an event. Call this last in a transaction: it takes the lock that orders event ids until the commit.
pub(crate) async fn insert(sql: &mut PgConnection, event: NewEvent) -> Result<(), sqlx::Error> {
    let insert =
        sqlx::query("INSERT INTO events (app_id, object_type, object_id, data, op) VALUES ($1, $2, $3, $4, $5)");
    let insert = insert.bind(event.app).bind(event.kind.as_str()).bind(event.object_id);
    insert.bind(event.data).bind(event.op).execute(sql).await.map(drop)
}
