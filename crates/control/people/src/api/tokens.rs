//! Tokens for scripts.

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::{Caller, Permission};
use flynn_core::{ApiState, audit};
use flynn_endpoints::{Endpoints, Input};
use flynn_store as store;
use flynn_store::token::{Kind, NewToken, Scope};
use flynn_store::{Error, Result, forbidden, invalid};
use flynn_types::access::{Action, Token};
use sqlx::PgConnection;
use uuid::Uuid;

const MAX_TOKENS_PER_PERSON: usize = 1000;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/tokens", Permission::AnyCaller, "The caller's tokens and logins; for administrators, all", list)
        .post("/tokens", Permission::AnyCaller, "Create a token", create)
        .request::<Token>()
        .delete("/tokens/{id}", Permission::AnyCaller, "Revoke a token or a login", revoke)
}

async fn visible(sql: &mut PgConnection, caller: &Caller, id: Option<Uuid>) -> Result<Vec<Token>> {
    caller.require_unlimited("manage tokens")?;
    store::token::list(sql, caller.member(), id).await
}

async fn list(State(api): State<ApiState>, caller: Caller) -> Result<Json<Vec<Token>>> {
    Ok(Json(visible(&mut *api.sql().await?, &caller, None).await?))
}

async fn create(State(api): State<ApiState>, caller: Caller, Input(input): Input<Token>) -> Result<Json<Token>> {
    if caller.api_token.is_some() {
        return Err(forbidden("a token cannot create tokens, which would outlive it: log in with flynn login"));
    }
    if caller.email.is_none() {
        caller.require_admin()?;
    }
    let name = input.name.trim();
    if name.is_empty() || name.contains(char::is_control) {
        return Err(invalid("name", "must say in one line what the token is for"));
    }
    let expires_at = input.expires_at.and_then(|time| time.0);
    if expires_at.is_some_and(|time| time <= chrono::Utc::now()) {
        return Err(invalid("expires_at", "must be in the future"));
    }

    let mut change = api.change().await?;
    let email = caller.email.as_deref();
    if email.is_some() && store::token::list(change.sql(), email, None).await?.len() >= MAX_TOKENS_PER_PERSON {
        return Err(invalid("", format!("a person may have {MAX_TOKENS_PER_PERSON} tokens: revoke one first")));
    }
    let scope = scope(change.sql(), &caller, &input).await?;
    let new = NewToken { email, name, scope, expires_at, ..NewToken::default() };
    let (id, secret) = store::token::insert(change.sql(), Kind::Api, new).await?;
    let created = store::token::list(change.sql(), None, Some(id)).await?.pop().ok_or(Error::NotFound)?;
    audit::describe(format!("Create the token {name:?}"));
    change.commit().await?;

    Ok(Json(Token { secret: secret.expose().clone(), ..created }))
}

/// Refuses actions that the owner lacks, so that they learn of it now and not from a failing script.
async fn scope(sql: &mut PgConnection, caller: &Caller, input: &Token) -> Result<Scope> {
    let mut scope = Scope { app_ids: None, actions: input.actions.clone() };
    scope.actions.sort();
    scope.actions.dedup();

    for app in &input.apps {
        let owned = caller.find_app(sql, Action::Read, app).await?;
        for action in &scope.actions {
            caller.require_on(sql, *action, &owned).await?;
        }
        scope.app_ids.get_or_insert_default().push(owned.id.0);
    }
    Ok(scope)
}

async fn revoke(State(api): State<ApiState>, caller: Caller, Path(id): Path<String>) -> Result<()> {
    let id = store::parse_uuid(&id)?;
    let mut change = api.change().await?;
    let token = visible(change.sql(), &caller, Some(id)).await?.pop().ok_or(Error::Concealed)?;
    store::token::delete(change.sql(), id).await?;
    audit::describe(format!("Revoke the token {:?}", token.name));
    change.commit().await
}
