//! Connects the rules with long operations, which `flynn-operations` stores and continues.

use flynn_operations::{Attempt, RequestError, StepError};
use flynn_store::{Error, Result, draft, parse_uuid};
use flynn_types::controller::{App, app_meta};
use flynn_types::error::ApiError;
use flynn_types::operation::{Operation, OperationState};
use flynn_types::promotion::PROMOTION;
use flynn_types::rotation::RESOURCE_ROTATION;
use sqlx::PgConnection;

/// Fails while an operation relies on an app or a resource staying as it is. The caller holds the app's lock.
///
/// An irreversible operation has already made its change. It only waits for the app then, which its owner may have to repair.
pub async fn check_not_held(sql: &mut PgConnection, object_id: &str) -> Result<()> {
    match flynn_operations::holder_of(sql, parse_uuid(object_id)?).await? {
        Some(holder) if holder.can_cancel || holder.state == OperationState::Undoing => Err(busy(&holder)),
        _ => Ok(()),
    }
}

/// Like [`check_not_held`], for a change of counts. A promotion's release command may run for long, and needs no fixed counts.
pub async fn check_scalable(sql: &mut PgConnection, app_id: &str) -> Result<()> {
    match flynn_operations::holder_of(sql, parse_uuid(app_id)?).await? {
        Some(holder) if holder.kind != PROMOTION => check_not_held(sql, app_id).await,
        _ => Ok(()),
    }
}

/// Fails while a rotation works on the resource. Without the resource or its app, it would leave an earlier password working.
pub(crate) async fn check_not_rotating(sql: &mut PgConnection, resource_id: &str) -> Result<()> {
    match flynn_operations::holder_of(sql, parse_uuid(resource_id)?).await? {
        Some(holder) if holder.kind == RESOURCE_ROTATION => Err(busy(&holder)),
        _ => Ok(()),
    }
}

/// Fails while an operation switches the app's database. The error is transient, so a scheduled run waits.
pub(crate) async fn check_jobs_not_held(sql: &mut PgConnection, app_id: &str) -> Result<()> {
    let Some(holder) = flynn_operations::holder_of_jobs(sql, parse_uuid(app_id)?).await? else { return Ok(()) };
    let Operation { id, description, .. } = holder;
    let text = format!("no job starts while the operation {id} ({description}) switches the app's database");
    Err(ApiError::unavailable(text).into())
}

/// Fails while `flynn cluster restore` switches the app, and after it was interrupted there. A deployment would then start
/// the app on data of which only a part is replaced, or take the restored code away again.
pub fn check_not_half_restored(app: &App) -> Result<()> {
    if !app.is_half_restored() {
        return Ok(());
    }

    let (name, mark) = (&app.name, app_meta::UNFINISHED_RESTORE);
    let text = format!(
        "the restore of {name} is unfinished: wait for its end. If it was interrupted, have an administrator repeat \
         `flynn cluster restore`, or keep the app as it is with `flynn -a {name} meta unset {mark}`"
    );
    Err(ApiError::conflict(text).into())
}

fn busy(holder: &Operation) -> Error {
    let Operation { id, description, state, .. } = holder;
    let mut text = format!("the operation {id} ({description}) is {state}: `flynn operation follow` waits for it");
    if holder.can_cancel {
        text.push_str(", and `flynn operation cancel` undoes it");
    }
    ApiError::conflict(text).into()
}

/// Returns the response to a refused request.
pub fn request_error(err: RequestError) -> Error {
    match err {
        RequestError::Busy(Some(holder)) => busy(&holder),
        RequestError::Busy(None) => ApiError::unavailable("another operation has just ended: try again").into(),
        // A 404 without a body would tell the client that this controller has no operations at all.
        RequestError::NotFound => ApiError::object_not_found(err.to_string()).into(),
        RequestError::Ended(_) | RequestError::Irreversible => ApiError::conflict(err.to_string()).into(),
        RequestError::Database(err) => err.into(),
    }
}

/// Runs a step that is written with the rules. Its releases and events name the operation's author.
pub async fn run_step(attempt: &Attempt, step: impl Future<Output = Result<()>>) -> Result<(), StepError> {
    let mut draft = draft::Draft::default();
    draft.entry.actor.clone_from(&attempt.author);
    let (outcome, _) = draft::collect(draft, step).await;

    outcome.map_err(|err| match err.into_api_error() {
        Some(error) => error.into(),
        None => StepError::Permanent("an object of the operation was deleted".to_owned()),
    })
}
