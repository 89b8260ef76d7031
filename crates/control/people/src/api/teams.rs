//! Teams, their members and their quotas.

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::{Caller, Permission};
use flynn_core::{ApiState, audit};
use flynn_endpoints::{Endpoints, Input, NewRole};
use flynn_store as store;
use flynn_store::grant::Target;
use flynn_store::{Result, invalid};
use flynn_types::access::{Amounts, DEFAULT_TEAM, Role, Team};
use flynn_types::controller::check_app_name;
use flynn_types::error::ApiError;
use sqlx::PgConnection;

use super::users::set_role;

type Member = Path<(String, String)>;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/teams", Permission::AnyCaller, "The caller's teams", list)
        .get("/teams/{team}", Permission::Team(Role::Viewer), "A team with its members, apps and usage", read)
        .put("/teams/{team}", Permission::Cluster, "Create a team", create)
        .delete("/teams/{team}", Permission::Cluster, "Delete a team that has no apps", delete)
        .put("/teams/{team}/quota", Permission::Cluster, "Replace the quota of a team", set_quota)
        .request::<Amounts>()
        .put("/teams/{team}/members/{email}", Permission::Team(Role::Admin), "Give a person a role in a team", add)
        .request::<NewRole>()
        .delete("/teams/{team}/members/{email}", Permission::Team(Role::Admin), "Remove a person from a team", remove)
}

async fn team(sql: &mut PgConnection, name: String) -> Result<Team> {
    Ok(Team {
        quota: store::team::quota(sql, &name).await?,
        usage: store::team::usage(sql, &name).await?,
        members: store::grant::list(sql, &name, None).await?,
        apps: store::team::app_names(sql, &name).await?,
        name,
    })
}

async fn list(State(api): State<ApiState>, caller: Caller) -> Result<Json<Vec<Team>>> {
    caller.require_unlimited("list teams")?;
    let sql = &mut *api.sql().await?;
    let mut teams = Vec::new();
    for name in store::team::names(sql).await? {
        if caller.role_in_team(&name).is_some() {
            teams.push(team(sql, name).await?);
        }
    }
    Ok(Json(teams))
}

async fn read(State(api): State<ApiState>, Path(name): Path<String>) -> Result<Json<Team>> {
    Ok(Json(team(&mut *api.sql().await?, name).await?))
}

async fn create(State(api): State<ApiState>, Path(name): Path<String>) -> Result<()> {
    check_app_name(&name)
        .map_err(|_| invalid("", "the name of a team has up to 100 lower case letters, digits and dashes"))?;
    audit::concerns_team(&name);
    let mut change = api.change().await?;
    if !store::team::insert(change.sql(), &name).await? {
        return Err(ApiError::conflict(format!("the team {name} exists already")).into());
    }
    change.commit().await
}

async fn delete(State(api): State<ApiState>, Path(name): Path<String>) -> Result<()> {
    if name == DEFAULT_TEAM {
        return Err(ApiError::conflict(
            "the default team stays, because it gets the apps that are created without a team",
        )
        .into());
    }
    audit::concerns_team(&name);
    let mut change = api.change().await?;
    store::team::lock(change.sql(), &name).await?;
    if let Some(app) = team(change.sql(), name.clone()).await?.apps.first() {
        let text = format!(
            "the team {name} still has the app {app}: delete it, or move it with flynn -a {app} access move TEAM"
        );
        return Err(ApiError::conflict(text).into());
    }
    store::team::delete(change.sql(), &name).await?;
    change.commit().await
}

async fn set_quota(State(api): State<ApiState>, Path(name): Path<String>, Input(quota): Input<Amounts>) -> Result<()> {
    audit::concerns_team(&name);
    audit::describe(format!("Set the quota to {}", serde_json::json!(quota)));
    let mut change = api.change().await?;
    store::team::quota(change.sql(), &name).await?;
    store::team::set_quota(change.sql(), &name, quota).await?;
    change.commit().await
}

async fn add(State(api): State<ApiState>, Path((team, email)): Member, Input(new): Input<NewRole>) -> Result<()> {
    set_role(&api, &email, Target::Team(team), Some(new.role)).await
}

async fn remove(State(api): State<ApiState>, Path((team, email)): Member) -> Result<()> {
    set_role(&api, &email, Target::Team(team), None).await
}
