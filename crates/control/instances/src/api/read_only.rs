//! The user of a database that can read it, but not change it.

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::{Authorized, Caller};
use flynn_core::{ApiState, audit};
use flynn_store::{self as store, Result, invalid};
use flynn_types::access::Action;
use flynn_types::rotation::{DatabaseLogin, ReadOnlyCredentials};

use crate::cluster::random_name;
use crate::logins::Database;

type Reference = Path<(String, String)>;

pub(super) async fn read(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    Path((_, id)): Reference,
) -> Result<Json<ReadOnlyCredentials>> {
    let database = Database::of_app(&mut *api.sql().await?, &caller, Action::Read, &app, &id).await?;
    Ok(Json(ReadOnlyCredentials { env: database.read_only_variables() }))
}

/// An existing user keeps its password, and gets the rights that it lacks.
pub(super) async fn create(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    Path((_, id)): Reference,
) -> Result<Json<ReadOnlyCredentials>> {
    let mut change = api.change().await?;
    let mut database = Database::of_app(change.sql(), &caller, Action::Deploy, &app, &id).await?;
    if !database.has_further_users() {
        return Err(invalid("", "a Redis has no read-only user"));
    }

    // The record comes first, so that no user exists which a rotation would not know.
    database.credentials = store::credentials::lock(change.sql(), &id).await?;
    if database.credentials.read_only.is_empty() {
        database.credentials.read_only = random_name();
    }
    store::credentials::save(change.sql(), &id, &database.credentials).await?;
    audit::describe(format!("Create the read-only user of the resource {id}"));
    change.commit().await?;

    database.ensure_login(&api, DatabaseLogin::ReadOnly, &database.credentials.read_only).await?;
    Ok(Json(ReadOnlyCredentials { env: database.read_only_variables() }))
}

pub(super) async fn delete(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    Path((_, id)): Reference,
) -> Result<()> {
    let database = Database::of_app(&mut *api.sql().await?, &caller, Action::Deploy, &app, &id).await?;
    database.remove_login(&api, DatabaseLogin::ReadOnly).await?;

    // Variables with one of its passwords must not get the password of a later read-only user.
    let mut change = api.change().await?;
    let mut credentials = store::credentials::lock(change.sql(), &id).await?;
    credentials.read_only.clear();
    credentials.retired_read_only.clear();
    store::credentials::save(change.sql(), &id, &credentials).await?;
    audit::describe(format!("Remove the read-only user of the resource {id}"));
    change.commit().await
}
