//! The browsers and clients in which the caller is logged in.

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::{Caller, Permission};
use flynn_core::{ApiState, audit};
use flynn_endpoints::Endpoints;
use flynn_store as store;
use flynn_store::{Error, Result, forbidden};
use flynn_types::account::Login;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/logins", Permission::AnyCaller, "The caller's logins, oldest first", list)
        .delete("/logins", Permission::AnyCaller, "Log out everywhere; tokens for scripts stay", end_all)
        .delete("/logins/{id}", Permission::AnyCaller, "End one of the caller's logins", end)
}

fn person(caller: &Caller) -> Result<&str> {
    caller.require_unlimited("manage logins")?;
    caller.email.as_deref().ok_or_else(|| forbidden("the cluster's key has no logins: log in with flynn login"))
}

async fn list(State(api): State<ApiState>, caller: Caller) -> Result<Json<Vec<Login>>> {
    let mut logins = store::token::logins(&mut *api.sql().await?, person(&caller)?).await?;
    for login in &mut logins {
        login.is_current = caller.login.is_some_and(|id| id.to_string() == login.id);
    }
    Ok(Json(logins))
}

async fn end_all(State(api): State<ApiState>, caller: Caller) -> Result<()> {
    let mut change = api.change().await?;
    store::token::delete_logins(change.sql(), person(&caller)?).await?;
    change.commit().await
}

async fn end(State(api): State<ApiState>, caller: Caller, Path(id): Path<String>) -> Result<()> {
    let mut change = api.change().await?;
    let logins = store::token::logins(change.sql(), person(&caller)?).await?;
    let login = logins.into_iter().find(|login| login.id == id).ok_or(Error::NotFound)?;

    store::token::delete(change.sql(), store::parse_uuid(&login.id)?).await?;
    audit::describe(format!("End the login from {}", login.address));
    change.commit().await
}
