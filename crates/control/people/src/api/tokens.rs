//! Tokens for scripts.

use axum::Json;
use axum::extract::{Path, State};
use chrono::{DateTime, TimeDelta, Utc};
use flynn_core::auth::{Caller, Permission};
use flynn_core::{ApiState, audit};
use flynn_endpoints::{Endpoints, Input};
use flynn_store as store;
use flynn_store::token::{Kind, NewToken, Owners, Scope};
use flynn_store::{Error, Result, forbidden, invalid};
use flynn_types::access::{Action, Role, Token};
use flynn_types::team::LoginRule;
use sqlx::PgConnection;
use uuid::Uuid;

const MAX_TOKENS_PER_OWNER: usize = 1000;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get(
            "/tokens",
            Permission::AnyCaller,
            "The tokens and logins of the caller and of their teams; for administrators, all",
            list,
        )
        .post("/tokens", Permission::AnyCaller, "Create a token", create)
        .request::<Token>()
        .post(
            "/teams/{team}/tokens",
            Permission::Team(Role::Admin),
            "Create a token that belongs to a team",
            create_for_team,
        )
        .request::<Token>()
        .delete("/tokens/{id}", Permission::AnyCaller, "Revoke a token or a login", revoke)
}

async fn visible(sql: &mut PgConnection, caller: &Caller, id: Option<Uuid>) -> Result<Vec<Token>> {
    caller.require_unlimited("manage tokens")?;
    let teams = store::team::names(sql).await?;
    let teams =
        teams.iter().map(String::as_str).filter(|team| caller.role_in_team(team) == Some(Role::Admin)).collect();
    store::token::list(sql, &Owners { email: caller.member(), teams }, id).await
}

async fn list(State(api): State<ApiState>, caller: Caller) -> Result<Json<Vec<Token>>> {
    Ok(Json(visible(&mut *api.sql().await?, &caller, None).await?))
}

async fn create(State(api): State<ApiState>, caller: Caller, Input(input): Input<Token>) -> Result<Json<Token>> {
    insert(&api, &caller, None, input).await.map(Json)
}

async fn create_for_team(
    State(api): State<ApiState>,
    caller: Caller,
    Path(team): Path<String>,
    Input(mut input): Input<Token>,
) -> Result<Json<Token>> {
    // Its creator could otherwise use it to get a role back after leaving.
    if input.actions.contains(&Action::Manage) {
        return Err(invalid("actions", "cannot have manage in a team's token, because that action gives roles"));
    }
    if input.actions.is_empty() {
        input.actions = Action::ALL.iter().copied().filter(|action| *action != Action::Manage).collect();
    }
    insert(&api, &caller, Some(&team), input).await.map(Json)
}

/// Creates a token of the team, or else of the caller.
async fn insert(api: &ApiState, caller: &Caller, team: Option<&str>, input: Token) -> Result<Token> {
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
    let expires_at = Some(expiry(api, &input)?);

    let mut change = api.change().await?;
    let email = caller.email.as_deref().filter(|_| team.is_none());
    let owners = Owners { email: Some(email.unwrap_or_default()), teams: team.into_iter().collect() };
    if store::token::list(change.sql(), &owners, None).await?.len() >= MAX_TOKENS_PER_OWNER {
        return Err(invalid(
            "",
            format!("a person or a team may have {MAX_TOKENS_PER_OWNER} tokens: revoke one first"),
        ));
    }

    let new = NewToken {
        email,
        team,
        name,
        scope: scope(change.sql(), caller, team, &input).await?,
        is_from_sso: caller.login_strength == LoginRule::SingleSignOn,
        data: serde_json::json!({ "author": caller.name }),
        expires_at,
        ..NewToken::default()
    };
    let kind = if team.is_some() { Kind::Team } else { Kind::Api };
    let (id, secret) = store::token::insert(change.sql(), kind, new).await?;
    let created = store::token::list(change.sql(), &Owners::default(), Some(id)).await?.pop().ok_or(Error::NotFound)?;
    audit::describe(format!("Create the token {name:?}"));
    change.commit().await?;

    Ok(Token { secret: secret.expose().clone(), ..created })
}

fn expiry(api: &ApiState, input: &Token) -> Result<DateTime<Utc>> {
    let days = api.config.max_token_days;
    let now = Utc::now();
    let latest =
        TimeDelta::try_days(days).and_then(|span| now.checked_add_signed(span)).unwrap_or(DateTime::<Utc>::MAX_UTC);

    match input.expires_at.and_then(|time| time.0) {
        None => Ok(latest.min(now + Kind::Api.lifetime())),
        Some(time) if time <= now => Err(invalid("expires_at", "must be in the future")),
        // The client has computed the time with its own clock.
        Some(time) if time - TimeDelta::hours(1) > latest => {
            Err(invalid("expires_at", format!("must be within {days} days; the controller's MAX_TOKEN_DAYS sets that")))
        }
        Some(time) => Ok(time),
    }
}

/// Refuses actions that the owner lacks, so that they learn of it now and not from a failing script.
async fn scope(sql: &mut PgConnection, caller: &Caller, team: Option<&str>, input: &Token) -> Result<Scope> {
    let mut scope = Scope { app_ids: None, actions: input.actions.clone() };
    scope.actions.sort();
    scope.actions.dedup();

    for app in &input.apps {
        let owned = caller.find_app(sql, Action::Read, app).await?;
        if let Some(team) = team.filter(|team| *team != owned.team) {
            return Err(invalid("apps", format!("must belong to the team {team}, and {app} does not")));
        }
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
    audit::concerns_team(token.owner.strip_prefix("team ").unwrap_or_default());
    audit::describe(format!("Revoke the token {:?}", token.name));
    change.commit().await
}
