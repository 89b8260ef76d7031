//! The endpoints for usage and limits on the peer's API. Only the primary knows the usage.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::Method;
use flynn_http::Failure;
use flynn_identity::{Allow, Endpoints, Right};
use flynn_sirenia::Disk;
use flynn_types::database::{DatabaseLimits, DatabaseUsage};
use flynn_types::discoverd::Instance;
use flynn_types::error::{ApiError, with_causes};

use super::Enforcer;

/// Short, because no limit is applied meanwhile.
const DISK_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) fn endpoints() -> Endpoints<Arc<Enforcer>> {
    const PROVIDER: Allow = Allow::HostsAnd(Right::SetDatabaseLimits);
    Endpoints::default()
        .route(Method::GET, "/disk", Allow::Anyone, disk)
        .route(Method::GET, "/usage", Allow::HostsAnd(Right::ReadDatabaseUsage), list_usage)
        .route(Method::GET, "/usage/{role}", PROVIDER, usage)
        .route(Method::PUT, "/limits/{role}", PROVIDER, set_limits)
}

/// Asks another peer about its disk.
pub(super) async fn disk_of(peer: &Instance) -> Option<Disk> {
    let client = flynn_http::Client::new(flynn_sirenia_client::Client::of(peer).ok()?.base());
    tokio::time::timeout(DISK_TIMEOUT, client.get_json("/disk")).await.ok()?.ok()
}

fn unavailable(err: impl std::error::Error) -> Failure {
    ApiError::unavailable(with_causes(&err)).into()
}

async fn disk(State(enforcer): State<Arc<Enforcer>>) -> Result<Json<Disk>, Failure> {
    enforcer.own_disk().map(Json).map_err(unavailable)
}

async fn list_usage(State(enforcer): State<Arc<Enforcer>>) -> Result<Json<Vec<DatabaseUsage>>, Failure> {
    enforcer.pass(None).await.map(Json).map_err(unavailable)
}

async fn usage(
    State(enforcer): State<Arc<Enforcer>>,
    Path(role): Path<String>,
) -> Result<Json<DatabaseUsage>, Failure> {
    let usages = enforcer.pass(Some(&role)).await.map_err(unavailable)?;
    let usage = usages.into_iter().find(|usage| usage.role == role);
    Ok(Json(usage.ok_or_else(|| ApiError::object_not_found(format!("the role {role} owns no database")))?))
}

async fn set_limits(
    enforcer: State<Arc<Enforcer>>,
    role: Path<String>,
    flynn_http::Json(limits): flynn_http::Json<DatabaseLimits>,
) -> Result<Json<DatabaseUsage>, Failure> {
    enforcer.set_limits(&role, limits).await.map_err(unavailable)?;
    usage(enforcer, role).await
}
