//! The interface between the runner and the steps of one kind of operation.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use async_trait::async_trait;
use flynn_types::error::ApiError;
use flynn_types::operation::OperationState;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sqlx::PgConnection;
use sqlx::postgres::PgQueryResult;
use sqlx::types::Json;
use uuid::Uuid;

/// The steps of one kind of operation.
///
/// The future of either method may be dropped at any `await`, and is then begun again, perhaps by another controller. Each
/// method must also end by itself: the runner sets no timeout, because a copy can take hours.
#[async_trait]
pub trait Kind: Send + Sync {
    fn name(&self) -> &'static str;

    /// Does the step that the attempt names. An earlier attempt may have done any part of it.
    async fn run(&self, attempt: &Attempt) -> Result<(), StepError>;

    /// Takes the step back. All of it, a part of it, or none of it may have been done.
    async fn undo(&self, attempt: &Attempt) -> Result<(), StepError>;
}

/// Returns the part of a reason that the app's viewers may read. The text after a colon may quote rows.
pub fn without_details(reason: &str) -> &str {
    reason.split_once(": ").map_or(reason, |(summary, _)| summary)
}

/// The reason of a failed attempt. The app's viewers can read it, [`without_details`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StepError {
    /// The runner tries the step again.
    #[error("{0}")]
    Transient(String),
    #[error("{0}")]
    Permanent(String),
}

/// A step is tried again after those errors for which a client would send its request again.
impl From<ApiError> for StepError {
    fn from(error: ApiError) -> Self {
        if error.retry { Self::Transient(error.message) } else { Self::Permanent(error.message) }
    }
}

/// Counts the bytes that a step has copied. The runner stores the count when it renews its lease.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<AtomicI64>);

impl Progress {
    pub fn add(&self, bytes: usize) {
        self.0.fetch_add(i64::try_from(bytes).unwrap_or_default(), Ordering::Relaxed);
    }

    pub(crate) fn bytes(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

/// One try to run or to undo one step.
#[derive(Debug)]
pub struct Attempt {
    pub operation_id: Uuid,
    pub app_id: Uuid,
    pub author: String,
    /// The name of the step.
    pub step: String,
    pub progress: Progress,
    pub(crate) data: serde_json::Value,
    pub(crate) term: i64,
    /// `Running` or `Undoing`.
    pub(crate) direction: OperationState,
}

impl Attempt {
    /// Returns the operation's data as it was when the attempt began.
    pub fn data<T: DeserializeOwned>(&self) -> Result<T, StepError> {
        T::deserialize(&self.data).map_err(|err| StepError::Permanent(format!("cannot read the operation: {err}")))
    }

    /// Replaces the operation's data. Call it in every transaction of a step, after locking the app.
    ///
    /// Fails if another controller has taken over, or if the operation was cancelled since the attempt began. If it succeeds,
    /// neither can happen before the transaction ends.
    pub async fn save(&self, sql: &mut PgConnection, data: &(impl Serialize + Sync)) -> Result<(), ApiError> {
        let update =
            sqlx::query("UPDATE operations SET data = $4 WHERE operation_id = $1 AND term = $2 AND state = $3");
        let update = update.bind(self.operation_id).bind(self.term).bind(self.direction.as_str());
        check_not_fenced(update.bind(Json(data)).execute(sql).await)
    }

    /// Records the result, and rules out undoing the operation once the transaction commits. Fails as [`Self::save`] does.
    pub async fn make_irreversible(
        &self,
        sql: &mut PgConnection,
        result: &BTreeMap<&str, &str>,
        messages: &[String],
    ) -> Result<(), ApiError> {
        let update = sqlx::query(
            "UPDATE operations SET is_irreversible = true, result = $3, messages = $4
             WHERE operation_id = $1 AND term = $2 AND state = 'running'",
        );
        let update = update.bind(self.operation_id).bind(self.term);
        check_not_fenced(update.bind(Json(result)).bind(messages).execute(sql).await)
    }

    /// Adds a sentence about something that an undo leaves behind. Fails if another controller has taken over.
    pub async fn add_message(&self, sql: &mut PgConnection, message: &str) -> Result<(), ApiError> {
        let update = sqlx::query(
            "UPDATE operations SET messages = array_append(messages, $3) WHERE operation_id = $1 AND term = $2",
        );
        check_not_fenced(update.bind(self.operation_id).bind(self.term).bind(message).execute(sql).await)
    }
}

fn check_not_fenced(update: sqlx::Result<PgQueryResult>) -> Result<(), ApiError> {
    match update.map(|done| done.rows_affected()) {
        Ok(0) => Err(ApiError::unavailable("the operation was cancelled, or another controller continues it")),
        Ok(_) => Ok(()),
        Err(err) => Err(ApiError::unavailable(format!("cannot record the step: {err}"))),
    }
}
