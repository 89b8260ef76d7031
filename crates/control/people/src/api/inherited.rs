//! Lists what an updated cluster keeps although the rules of a new cluster would refuse it.

use axum::Json;
use axum::extract::State;
use flynn_core::auth::Permission;
use flynn_core::config::{Config, vars};
use flynn_core::{ApiState, network};
use flynn_endpoints::Endpoints;
use flynn_store as store;
use flynn_store::Result;
use flynn_types::controller::app_meta;
use flynn_types::network::TCP_ROUTE_PORTS;
use flynn_types::report::Warning;
use sqlx::PgConnection;

/// Keeps the status on one screen.
const MAX_NAMES: usize = 10;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new().get(
        "/access-warnings",
        Permission::Cluster,
        "The access that only an updated cluster allows",
        list,
    )
}

async fn list(State(api): State<ApiState>) -> Result<Json<Vec<Warning>>> {
    if !api.config.inherits_access || api.config.accepts_inherited_access {
        return Ok(Json(Vec::new()));
    }

    let sql = &mut *api.sql().await?;
    let mut warnings = of_settings(&api.config);
    let lists = [
        ("these tokens last longer than a new one may", long_tokens(&api, sql).await?, "flynn token revoke NAME"),
        ("these links connect two teams", crossing_links(&api, sql).await?, "flynn -a APP unlink TARGET"),
        (
            "these TCP routes have a port that a team cannot choose",
            outside_ports(sql).await?,
            "flynn -a APP route remove ID",
        ),
        (
            "these system apps control the whole cluster",
            trusted_system_apps(sql).await?,
            "flynn -a APP meta set flynn-cluster-access=false, and restart it",
        ),
    ];
    for (problem, mut names, command) in lists.into_iter().filter(|(_, names, _)| !names.is_empty()) {
        if names.len() > MAX_NAMES {
            let others = names.split_off(MAX_NAMES).len();
            names.push(format!("and {others} more"));
        }
        warnings.push(warning(&format!("{problem}: {}", names.join(", ")), command));
    }
    Ok(Json(warnings))
}

fn warning(problem: &str, command: &str) -> Warning {
    let accept = format!("flynn -a controller env set {}=true", vars::ACCEPT_INHERITED_ACCESS);
    let remedy = format!("type {command}; to keep all that an update has kept, type {accept}");
    Warning { problem: problem.to_owned(), remedy, ..Warning::default() }
}

fn of_settings(config: &Config) -> Vec<Warning> {
    let mut warnings = Vec::new();
    if config.cors_origins.is_none() {
        warnings.push(warning(
            "pages of every origin may call the API",
            "flynn -a controller env set CORS_ALLOWED_ORIGINS=none",
        ));
    }
    if config.single_sign_on.as_ref().is_some_and(|settings| settings.trusts_email.is_none()) {
        warnings.push(warning(
            "single sign-on accepts addresses that the provider does not call verified",
            "flynn -a controller env set OIDC_TRUST_EMAIL=false",
        ));
    }
    warnings
}

async fn long_tokens(api: &ApiState, sql: &mut PgConnection) -> Result<Vec<String>> {
    let names = sqlx::query_scalar(
        "SELECT name FROM tokens WHERE kind = 'api' AND expires_at > now() + least($1, 100000) * interval '1 day' ORDER BY name",
    );
    Ok(names.bind(api.config.max_token_days).fetch_all(sql).await?)
}

async fn crossing_links(api: &ApiState, sql: &mut PgConnection) -> Result<Vec<String>> {
    if api.discoverd().is_none() {
        return Ok(Vec::new());
    }
    let mut links = network::links(sql, &network::policy(api).await?, None).await?;
    links.retain(|(source, target)| source.team != target.team && !source.app.is_system() && !target.app.is_system());
    Ok(links.into_iter().map(|(source, target)| format!("{} to {}", source.app.name, target.app.name)).collect())
}

async fn outside_ports(sql: &mut PgConnection) -> Result<Vec<String>> {
    let names = sqlx::query_scalar(
        "SELECT format('%s of %s', port, name) FROM tcp_routes r JOIN apps ON parent_ref = 'controller/apps/' || app_id
         WHERE r.deleted_at IS NULL AND port NOT BETWEEN $1 AND $2 AND meta->>'flynn-system-app' IS DISTINCT FROM 'true'
         ORDER BY port",
    );
    let names = names.bind(i32::from(*TCP_ROUTE_PORTS.start())).bind(i32::from(*TCP_ROUTE_PORTS.end()));
    Ok(names.fetch_all(sql).await?)
}

async fn trusted_system_apps(sql: &mut PgConnection) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for owned in store::access::list(sql, None).await? {
        let app = owned.app;
        if app.is_system()
            && !app.meta.contains_key(app_meta::CLUSTER_ACCESS)
            && !flynn_core::apps::is_reserved(&app.name)
        {
            names.push(app.name);
        }
    }
    Ok(names)
}
