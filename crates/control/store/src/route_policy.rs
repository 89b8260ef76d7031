//! `route_policies`.

use std::collections::BTreeMap;

use flynn_types::router::RoutePolicy;
use flynn_types::scaling::{AUTOSCALE_PREFIX, SLEEP_AFTER, ScalingSettings, ServedPolicy};
use sqlx::PgConnection;
use sqlx::types::Json;
use uuid::Uuid;

use crate::error::Result;

/// By route id.
pub type Policies = BTreeMap<String, RoutePolicy>;

/// Returns the policies of one app's routes, of one route, or of all routes.
///
/// A deleted route keeps its policy for a while: a router that is catching up may still serve that route.
pub async fn list(sql: &mut PgConnection, parent_ref: Option<&str>, route: Option<Uuid>) -> Result<Policies> {
    let rows = sqlx::query_as::<_, (String, Json<RoutePolicy>)>(
        "SELECT id::text, policy FROM route_policies JOIN http_routes ON id = route_id
         WHERE (deleted_at IS NULL OR ($1::text IS NULL AND deleted_at > now() - interval '1 day'))
           AND parent_ref = coalesce($1, parent_ref) AND id = coalesce($2, id)",
    );
    Ok(rows.bind(parent_ref).bind(route).fetch_all(sql).await?.into_iter().map(|(id, policy)| (id, policy.0)).collect())
}

/// Returns the policies of one route or of all routes, with the rules that follow from the settings of their apps.
pub async fn served(sql: &mut PgConnection, route: Option<Uuid>) -> Result<BTreeMap<String, ServedPolicy>> {
    let mut served = BTreeMap::new();
    for (id, policy) in list(sql, None, route).await? {
        served.insert(id, ServedPolicy { policy, demand: None });
    }

    let select = sqlx::query_as::<_, (String, Json<BTreeMap<String, String>>)>(
        "SELECT r.id::text, a.meta FROM http_routes r
           JOIN apps a ON a.app_id = substring(r.parent_ref FROM '^controller/apps/([0-9a-f-]{36})$')::uuid
         WHERE r.deleted_at IS NULL AND r.id = coalesce($1, r.id) AND (a.meta ? $2 OR strpos(a.meta::text, $3) > 0)",
    );
    for (id, meta) in select.bind(route).bind(SLEEP_AFTER).bind(AUTOSCALE_PREFIX).fetch_all(sql).await? {
        if let Some(rule) = ScalingSettings::of(&meta).demand_rule() {
            served.entry(id).or_default().demand = Some(rule);
        }
    }
    Ok(served)
}

pub async fn set(sql: &mut PgConnection, route: Uuid, policy: &RoutePolicy) -> Result<()> {
    sqlx::query("DELETE FROM route_policies WHERE route_id = $1").bind(route).execute(&mut *sql).await?;
    if *policy != RoutePolicy::default() {
        sqlx::query("INSERT INTO route_policies VALUES ($1, $2)").bind(route).bind(Json(policy)).execute(sql).await?;
    }
    Ok(())
}
