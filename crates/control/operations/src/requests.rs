//! Starts, finds and cancels operations, in the transaction of a request.

use flynn_types::operation::{Operation, OperationState, OperationStep};
use sqlx::PgConnection;
use sqlx::types::Json;
use uuid::Uuid;

use crate::table;

#[derive(Clone, Debug)]
pub struct NewOperation {
    /// The name of a [`Kind`](crate::Kind).
    pub kind: &'static str,
    /// The app that lists the operation, and whose roles decide who sees it.
    pub app_id: Uuid,
    /// The ids of all objects that no other operation may work on meanwhile.
    pub objects: Vec<Uuid>,
    pub description: String,
    pub author: String,
    /// The name and the description of each step.
    pub steps: Vec<(String, String)>,
    /// The input of the steps. It must not hold a secret, because it is stored in clear text.
    pub data: serde_json::Value,
}

#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// Holds the other operation, unless that has just ended.
    #[error("another operation works on the same object")]
    Busy(Option<Box<Operation>>),
    #[error("the app has no such operation")]
    NotFound,
    #[error("the operation has already ended: its state is {0}")]
    Ended(OperationState),
    #[error("the operation can no longer be cancelled, because it has made a change that cannot be undone")]
    Irreversible,
    #[error("the database failed")]
    Database(#[from] sqlx::Error),
}

/// Stores an operation, which a runner claims after the commit. After an error, the caller must roll back.
pub async fn start(sql: &mut PgConnection, new: NewOperation) -> Result<Operation, RequestError> {
    let id = Uuid::new_v4();
    let mut steps = Vec::new();
    for (name, description) in new.steps {
        steps.push(OperationStep { name, description, ..OperationStep::default() });
    }

    let insert = sqlx::query(
        "INSERT INTO operations (operation_id, app_id, kind, description, author, steps, data)
         VALUES ($1, $2, $3, $4, $5, $6, $7) RETURNING *",
    );
    let insert = insert.bind(id).bind(new.app_id).bind(new.kind).bind(new.description).bind(new.author);
    let row = insert.bind(Json(steps)).bind(new.data).fetch_one(&mut *sql).await?;

    // In the order of their ids, so that two requests for the same objects cannot deadlock.
    for object in std::collections::BTreeSet::from_iter(new.objects) {
        let insert = sqlx::query("INSERT INTO operation_locks VALUES ($1, $2) ON CONFLICT DO NOTHING");
        if insert.bind(object).bind(id).execute(&mut *sql).await?.rows_affected() == 0 {
            return Err(RequestError::Busy(holder_of(sql, object).await?.map(Box::new)));
        }
    }
    Ok(table::operation(&row)?)
}

/// Returns the unfinished operation that works on an object.
pub async fn holder_of(sql: &mut PgConnection, object: Uuid) -> sqlx::Result<Option<Operation>> {
    let select =
        sqlx::query("SELECT o.* FROM operation_locks JOIN operations o USING (operation_id) WHERE object_id = $1");
    select.bind(object).fetch_optional(sql).await?.as_ref().map(table::operation).transpose()
}

/// Returns the unfinished operation that keeps an app's one-off jobs from starting. Its data has `"holds_jobs": true`.
pub async fn holder_of_jobs(sql: &mut PgConnection, app_id: Uuid) -> sqlx::Result<Option<Operation>> {
    let select = sqlx::query(
        "SELECT o.* FROM operation_locks JOIN operations o USING (operation_id)
         WHERE object_id = $1 AND data->>'holds_jobs' = 'true'",
    );
    select.bind(app_id).fetch_optional(sql).await?.as_ref().map(table::operation).transpose()
}

/// Returns the operations of an app, newest first.
pub async fn of_app(sql: &mut PgConnection, app_id: Uuid) -> sqlx::Result<Vec<Operation>> {
    let select = sqlx::query("SELECT * FROM operations WHERE app_id = $1 ORDER BY created_at DESC, operation_id");
    select.bind(app_id).fetch_all(sql).await?.iter().map(table::operation).collect()
}

pub async fn find(sql: &mut PgConnection, app_id: Uuid, id: Uuid) -> Result<Operation, RequestError> {
    let select = sqlx::query("SELECT * FROM operations WHERE app_id = $1 AND operation_id = $2");
    let row = select.bind(app_id).bind(id).fetch_optional(sql).await?;
    Ok(table::operation(&row.ok_or(RequestError::NotFound)?)?)
}

/// Has the operation undone. Succeeds without a change if that is already under way.
pub async fn cancel(sql: &mut PgConnection, app_id: Uuid, id: Uuid, actor: &str) -> Result<Operation, RequestError> {
    let record = table::lock(sql, id).await?.filter(|record| record.operation.app == app_id.to_string());
    let mut record = record.ok_or(RequestError::NotFound)?;

    match record.operation.state {
        OperationState::Running if record.is_irreversible => return Err(RequestError::Irreversible),
        OperationState::Running => {
            record.is_cancelled = true;
            record.begin_undo(format!("cancelled by {actor}"));
        }
        OperationState::Undoing | OperationState::Cancelled => {}
        ended => return Err(RequestError::Ended(ended)),
    }
    Ok(table::update(sql, id, &record).await?)
}
