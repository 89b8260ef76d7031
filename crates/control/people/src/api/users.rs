//! People.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::Method;
use flynn_core::auth::{Caller, Permission};
use flynn_core::{ApiState, audit};
use flynn_endpoints::Endpoints;
use flynn_store as store;
use flynn_store::Result;
use flynn_store::grant::Target;
use flynn_types::access::{Action, Identity, Role, User};
use flynn_types::error::ApiError;
use sqlx::PgConnection;

use crate::email;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/identity", Permission::AnyCaller, "The caller, with their roles and their token", identity)
        .get("/users", Permission::AnyCaller, "The caller's colleagues, and the cluster's administrators", list)
        .delete("/users/{email}", Permission::Cluster, "Remove a person with their roles, tokens and logins", delete)
        .put("/users/{email}/admin", Permission::Cluster, "Make a person a cluster administrator", set_admin)
        .delete("/users/{email}/admin", Permission::Cluster, "Make an administrator an ordinary person", set_admin)
}

pub(super) async fn find(sql: &mut PgConnection, email: &str) -> Result<User> {
    let email = email::normalize_email(email)?;
    let unknown =
        || ApiError::object_not_found(format!("{email} has no account yet: `flynn user invite` invites people"));
    Ok(store::user::find(sql, &email).await?.ok_or_else(unknown)?.user)
}

/// Grants, changes or revokes a person's role.
pub(super) async fn set_role(api: &ApiState, email: &str, target: Target, role: Option<Role>) -> Result<()> {
    let mut change = api.change().await?;
    let email = find(change.sql(), email).await?.email;
    let previous = store::grant::set(change.sql(), &email, &target, role).await?;
    let had_apps = match (&target, role) {
        (Target::Team(team), None) => store::grant::delete_in_apps_of(change.sql(), &email, team).await?,
        _ => false,
    };

    audit::describe(match (role, previous) {
        (Some(role), _) => format!("Give {email} the role {role}"),
        (None, Some(previous)) => format!("Take the role {previous} from {email}"),
        (None, None) if had_apps => format!("Take the roles in the team's apps from {email}"),
        (None, None) => {
            return Err(ApiError::object_not_found(format!("{email} has no role of their own there")).into());
        }
    });
    change.commit().await
}

async fn identity(State(api): State<ApiState>, caller: Caller) -> Result<Json<Identity>> {
    let mut identity = Identity { name: caller.name.clone(), is_admin: caller.is_admin(), ..Identity::default() };
    if let Some(email) = caller.email.as_ref().filter(|_| caller.scope.is_unlimited()) {
        identity.user = Some(find(&mut *api.sql().await?, email).await?);
    }
    if caller.api_token.is_some() {
        identity.token = store::token::list(&mut *api.sql().await?, &Default::default(), caller.api_token).await?.pop();
    }
    Ok(Json(identity))
}

async fn list(State(api): State<ApiState>, caller: Caller) -> Result<Json<Vec<User>>> {
    caller.require_unlimited("list people")?;
    let sql = &mut *api.sql().await?;
    let apps = caller.apps(sql, Action::Read).await?;

    let mut users = Vec::new();
    for email in store::user::emails(sql).await? {
        let Some(mut user) = store::user::find(sql, &email).await?.map(|account| account.user) else { continue };
        user.grants.retain(|grant| {
            caller.role_in_team(&grant.team).is_some() || apps.iter().any(|owned| owned.app.name == grant.app)
        });
        if caller.is_admin() || user.is_admin || !user.grants.is_empty() || caller.email == Some(email) {
            users.push(user);
        }
    }
    Ok(Json(users))
}

async fn delete(State(api): State<ApiState>, caller: Caller, Path(email): Path<String>) -> Result<()> {
    let mut change = api.change().await?;
    let user = find_other(change.sql(), &caller, &email).await?;
    store::user::delete(change.sql(), &user.email).await?;
    audit::describe(format!("Remove {}", user.email));
    change.commit().await
}

async fn set_admin(
    State(api): State<ApiState>,
    caller: Caller,
    method: Method,
    Path(email): Path<String>,
) -> Result<()> {
    let mut change = api.change().await?;
    let user = find_other(change.sql(), &caller, &email).await?;
    let is_admin = method == Method::PUT;
    if is_admin {
        store::invitation::delete_bootstrap_link(change.sql()).await?;
    }
    store::user::set_admin(change.sql(), &user.email, is_admin).await?;
    audit::describe(format!(
        "Make {} {}",
        user.email,
        if is_admin { "a cluster administrator" } else { "an ordinary person" }
    ));
    change.commit().await
}

/// Keeps the last administrator from locking everybody out.
async fn find_other(sql: &mut PgConnection, caller: &Caller, email: &str) -> Result<User> {
    let user = find(sql, email).await?;
    if caller.email.as_ref() == Some(&user.email) {
        return Err(ApiError::conflict("that is your own account: ask another cluster administrator").into());
    }
    Ok(user)
}
