//! `route_policies`.

use std::collections::BTreeMap;

use flynn_types::router::RoutePolicy;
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

pub async fn set(sql: &mut PgConnection, route: Uuid, policy: &RoutePolicy) -> Result<()> {
    sqlx::query("DELETE FROM route_policies WHERE route_id = $1").bind(route).execute(&mut *sql).await?;
    if *policy != RoutePolicy::default() {
        sqlx::query("INSERT INTO route_policies VALUES ($1, $2)").bind(route).bind(Json(policy)).execute(sql).await?;
    }
    Ok(())
}
