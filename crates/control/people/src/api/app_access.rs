//! The team of an app, its protection, and the roles for that app alone.

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_core::limits::{self, LimitCheck};
use flynn_core::quota::{self, Demand};
use flynn_core::{ApiState, audit, network, sharing};
use flynn_endpoints::{Endpoints, Input, NewRole, QueryInput};
use flynn_store as store;
use flynn_store::access::OwnedApp;
use flynn_store::grant::Target;
use flynn_store::{HasUuid, Result, invalid};
use flynn_types::access::{Action, AppAccess, AppAccessChange, Role};
use flynn_types::controller::App;
use flynn_types::error::ApiError;
use sqlx::PgConnection;

use super::users::set_role;

type Member = Path<(String, String)>;

pub(super) fn endpoints() -> Endpoints {
    const MANAGE: Permission = Permission::App(Action::Manage);
    Endpoints::new()
        .get("/apps/{app}/access", Permission::App(Action::Read), "The team of an app, and who has a role for it", read)
        .post("/apps/{app}/access", MANAGE, "Move an app to another team, or change its protection", update)
        .parameter::<bool>("force", "Lets a cluster administrator move an app that shares something with other teams")
        .request::<AppAccessChange>()
        .put("/apps/{app}/access/{email}", MANAGE, "Give a person a role for an app", add)
        .request::<NewRole>()
        .delete("/apps/{app}/access/{email}", MANAGE, "Take a person's role for an app", remove)
}

pub(super) fn check_is_ordinary(app: &App) -> Result<()> {
    if app.is_system() {
        return Err(invalid("", format!("the system app {} is for cluster administrators only", app.name)));
    }
    Ok(())
}

async fn read(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<Json<AppAccess>> {
    let sql = &mut *api.sql().await?;
    let owned = store::access::get(sql, app.uuid()?).await?;
    let grants = store::grant::list(sql, &owned.team, Some(owned.id)).await?;
    Ok(Json(AppAccess { team: owned.team, is_protected: owned.is_protected, grants }))
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct MoveOptions {
    force: bool,
}

async fn update(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    QueryInput(options): QueryInput<MoveOptions>,
    Input(input): Input<AppAccessChange>,
) -> Result<()> {
    check_is_ordinary(&app)?;
    let mut change = api.change().await?;
    let sql = change.sql();
    store::app::lock(sql, &app.id).await?;
    let old = store::access::get(sql, app.uuid()?).await?;
    let team = input.team.unwrap_or_else(|| old.team.clone());
    let is_protected = input.is_protected.unwrap_or(old.is_protected);

    if team != old.team {
        move_app(&api, sql, &caller, &old, &team, options.force).await?;
    }
    store::access::update(sql, old.id, &team, is_protected).await?;
    audit::describe(match (team != old.team, is_protected != old.is_protected, is_protected) {
        (true, true, true) => format!("Move the app to the team {team} and protect it"),
        (true, true, false) => format!("Move the app to the team {team} and end its protection"),
        (true, false, _) => format!("Move the app to the team {team}"),
        (false, _, true) => "Protect the app".to_owned(),
        (false, _, false) => "End the app's protection".to_owned(),
    });
    change.commit().await
}

/// Needs an admin of both teams.
async fn move_app(
    api: &ApiState,
    sql: &mut PgConnection,
    caller: &Caller,
    old: &OwnedApp,
    team: &str,
    is_forced: bool,
) -> Result<()> {
    for name in [&old.team, team] {
        caller.require_in_team(sql, Role::Admin, name).await.map_err(|err| err.naming("team", name))?;
    }

    store::route::lock_all(sql).await?;
    if is_forced {
        caller.require_admin()?;
    } else {
        check_shares_nothing(api, sql, old, team).await?;
    }
    store::invitation::delete_of_app(sql, old.id).await?;

    store::team::lock(sql, team).await?;
    let limits = LimitCheck::begin(sql, caller, team, &limits::OF_APP).await?;
    let before = Demand::of_usage(store::team::usage(sql, team).await?);
    store::access::update(sql, old.id, team, old.is_protected).await?;
    if caller.is_bound_by_teams() {
        let growth = Demand::of_usage(store::team::usage(sql, team).await?).beyond(before);
        quota::compare(team, store::team::quota(sql, team).await?, before, growth)?;
    }
    limits.finish(sql).await?;

    let moved = OwnedApp { team: team.to_owned(), ..old.clone() };
    audit::touches_app(&moved);
    network::remove_foreign_links(api, sql, &moved, true).await
}

async fn check_shares_nothing(api: &ApiState, sql: &mut PgConnection, old: &OwnedApp, team: &str) -> Result<()> {
    let lines = sharing::outside_of(api, sql, old, team).await?;
    if lines.is_empty() {
        return Ok(());
    }

    let text = format!(
        "{} shares these with apps or people outside of the team {team}. End each, or ask a cluster administrator to add --force:\n  {}",
        old.app.name,
        lines.join("\n  ")
    );
    Err(ApiError::conflict(text).into())
}

async fn add(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, email)): Member,
    Input(new): Input<NewRole>,
) -> Result<()> {
    check_is_ordinary(&app)?;
    set_role(&api, &email, Target::App(app.uuid()?), Some(new.role)).await
}

async fn remove(State(api): State<ApiState>, Authorized(app): Authorized, Path((_, email)): Member) -> Result<()> {
    set_role(&api, &email, Target::App(app.uuid()?), None).await
}
