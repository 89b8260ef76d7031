//! Lists, shows and cancels long operations. Each kind has its own endpoint that starts one.

use std::slice;

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_core::operations::request_error;
use flynn_core::{ApiState, audit};
use flynn_endpoints::Endpoints;
use flynn_operations::{RequestError, without_details};
use flynn_store::{HasUuid as _, Result};
use flynn_types::access::Action;
use flynn_types::controller::App;
use flynn_types::operation::Operation;
use sqlx::PgConnection;
use uuid::Uuid;

type Reference = Path<(String, String)>;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/apps/{app}/operations", Permission::App(Action::Read), "Long operations of an app, newest first", list)
        .get("/apps/{app}/operations/{id}", Permission::App(Action::Read), "An operation with its progress", read)
        .delete(
            "/apps/{app}/operations/{id}",
            Permission::App(Action::Deploy),
            "Cancel an operation and undo it",
            cancel,
        )
}

async fn list(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
) -> Result<Json<Vec<Operation>>> {
    let mut sql = api.sql().await?;
    let mut operations = flynn_operations::of_app(&mut sql, app.uuid()?.0).await?;

    hide_details(&mut sql, &caller, &app, &mut operations).await?;
    Ok(Json(operations))
}

async fn read(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    Path((_, id)): Reference,
) -> Result<Json<Operation>> {
    let mut sql = api.sql().await?;
    let found = flynn_operations::find(&mut sql, app.uuid()?.0, parse_id(&id)?).await;
    let mut operation = found.map_err(request_error)?;

    hide_details(&mut sql, &caller, &app, slice::from_mut(&mut operation)).await?;
    Ok(Json(operation))
}

async fn cancel(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    Path((_, id)): Reference,
) -> Result<Json<Operation>> {
    let mut change = api.change().await?;
    let cancelled = flynn_operations::cancel(change.sql(), app.uuid()?.0, parse_id(&id)?, &caller.name).await;
    let mut operation = cancelled.map_err(request_error)?;
    hide_details(change.sql(), &caller, &app, slice::from_mut(&mut operation)).await?;

    audit::describe(format!("Cancel the operation {} ({})", operation.id, operation.description));
    change.commit().await?;
    Ok(Json(operation))
}

/// The reason of a failed copy may quote the app's data, which only those may read who may also read its passwords.
async fn hide_details(sql: &mut PgConnection, caller: &Caller, app: &App, operations: &mut [Operation]) -> Result<()> {
    if caller.may(Action::Reveal, &flynn_store::access::get(sql, app.uuid()?).await?) {
        return Ok(());
    }

    for operation in operations {
        operation.error = without_details(&operation.error).to_owned();
        operation.retry_reason = without_details(&operation.retry_reason).to_owned();
    }
    Ok(())
}

fn parse_id(text: &str) -> Result<Uuid> {
    text.parse().map_err(|_| request_error(RequestError::NotFound))
}
