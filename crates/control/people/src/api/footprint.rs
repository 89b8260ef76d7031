//! Finds what a person may still know, and what they have set up. The audit log is the source, so this works after they have left.

use std::collections::BTreeSet;

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::app_data::owner::Owner;
use flynn_core::audit::REVEAL_PREFIX;
use flynn_core::auth::{Caller, Permission};
use flynn_core::{ApiState, resources};
use flynn_endpoints::{Endpoints, QueryInput};
use flynn_store as store;
use flynn_store::Result;
use flynn_store::access::OwnedApp;
use flynn_types::access::{Action, Role};
use flynn_types::account::{AppFootprint, ExposedDatabase, Footprint, SetUpItem};
use sqlx::PgConnection;
use uuid::Uuid;

use crate::email::normalize_email;

/// Returns each app of the person `$1` with the descriptions of their reveals, and whether they have run code there.
///
/// Any release can bring a command that prints the variables, and so can a build, a schedule and a job.
const EXPOSURE: &str = "SELECT app_id, coalesce(array_agg(DISTINCT description) FILTER (WHERE kind = 'reveal'), '{}'),
      bool_or(kind = 'change' AND request ~ '^POST (/releases|/apps/[^/]+/(jobs|builds|schedules|pending-changes))'
        OR kind = 'change' AND request ~ '^PUT /apps/[^/]+/repository$'
        OR request ~ '/(terminal|exec|attach|port-forward)')
    FROM audit_log WHERE actor = $1 AND app_id IS NOT NULL AND kind IN ('reveal', 'change') GROUP BY app_id";

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get(
            "/users/{email}/footprint",
            Permission::AnyCaller,
            "The secrets that a person may know and what they have set up, in the apps and teams that the caller manages",
            read,
        )
        .parameter::<String>("team", "Only in this team")
        .parameter::<String>("app", "Only in the app with this name")
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct Scope {
    team: String,
    app: String,
}

async fn read(
    State(api): State<ApiState>,
    caller: Caller,
    Path(email): Path<String>,
    QueryInput(scope): QueryInput<Scope>,
) -> Result<Json<Footprint>> {
    caller.require_unlimited("read the audit log")?;
    let email = normalize_email(&email)?;
    let sql = &mut *api.sql().await?;

    let mut apps = caller.apps(sql, Action::Manage).await?;
    apps.retain(|it| ["", &it.team].contains(&scope.team.as_str()) && ["", &it.app.name].contains(&scope.app.as_str()));
    apps.sort_by(|a, b| a.app.name.cmp(&b.app.name));

    // The empty name stands for the cluster, of which only its administrators are admins.
    let mut teams = store::team::names(sql).await?;
    teams.push(String::new());
    teams.retain(|team| caller.role_in_team(team) == Some(Role::Admin) && ["", team].contains(&scope.team.as_str()));
    teams.retain(|_| scope.app.is_empty());

    let app_ids: Vec<Uuid> = apps.iter().map(|owned| owned.id.0).collect();
    let set_up = sqlx::query_as(include_str!("set_up.sql")).bind(&email).bind(app_ids).bind(teams);
    let set_up: Vec<(String, String)> = set_up.fetch_all(&mut *sql).await?;
    let set_up = set_up.into_iter().map(|(description, remedy)| SetUpItem { description, remedy }).collect();

    Ok(Json(Footprint { apps: exposed_apps(sql, &email, apps).await?, set_up }))
}

async fn exposed_apps(sql: &mut PgConnection, email: &str, apps: Vec<OwnedApp>) -> Result<Vec<AppFootprint>> {
    let rows: Vec<(Uuid, Vec<String>, bool)> = sqlx::query_as(EXPOSURE).bind(email).fetch_all(&mut *sql).await?;

    let mut exposed = Vec::new();
    for owned in apps {
        let Some((_, reveals, has_run_code)) = rows.iter().find(|(id, ..)| *id == owned.id.0) else { continue };
        let lists = reveals.iter().map(|description| description.trim_start_matches(REVEAL_PREFIX));
        let secrets: BTreeSet<_> = lists.flat_map(|list| list.split(", ")).map(str::to_owned).collect();
        if secrets.is_empty() && !has_run_code {
            continue;
        }

        // A password may also be part of a variable with any name, so every database counts.
        let databases = databases_of(sql, &owned).await?;
        let secrets = secrets.into_iter().collect();
        exposed.push(AppFootprint { app: owned.app.name, secrets, has_run_code: *has_run_code, databases });
    }
    Ok(exposed)
}

/// Includes the detached databases that the app has used last, because their passwords still work.
async fn databases_of(sql: &mut PgConnection, owned: &OwnedApp) -> Result<Vec<ExposedDatabase>> {
    let mut databases = Vec::new();
    for stored in store::attachment::of_apps(sql, &[owned.id]).await? {
        let attachment = stored.attachment;
        let id = store::parse_uuid(&attachment.resource.id)?;
        let is_own = store::access::of_resource(sql, id).await?.iter().any(|owner| owner.id == owned.id);
        if !is_own || store::resource::get_deleted(sql, id).await?.is_some() {
            continue;
        }

        let provider = store::resource::get_provider(sql, &attachment.resource.provider_id).await?;
        let can_rotate = resources::is_in_our_server(&provider, &attachment.resource)
            && Owner::of(&provider.name, &attachment.resource).is_some()
            && !owned.app.is_system();
        let name = if attachment.name.is_empty() { provider.name } else { attachment.name };
        databases.push(ExposedDatabase { id: attachment.resource.id, name, can_rotate });
    }
    Ok(databases)
}
