//! Health checks and the cluster's CA certificate.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::extract::{RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use flynn_core::ApiState;
use flynn_core::auth::{Caller, Permission};
use flynn_endpoints::Endpoints;
use flynn_store::Error;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared as SharedFuture};
use parking_lot::Mutex;
use serde_json::{Value, json};
use sqlx::PgPool;

/// Where load balancers and monitoring ask without a key.
pub(crate) const PUBLIC_STATUS: &str = "/status";

/// How long the result of a public health check is cached.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Load balancers wait for 5 to 10 seconds.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/.well-known/status", Permission::AnyCaller, "Health", status)
        .parameter::<bool>("tasks", "Adds the background tasks of this process, for administrators")
        .get(PUBLIC_STATUS, Permission::Public, "Health, without a key", public_status)
        .get("/ca-cert", Permission::Public, "The cluster's CA certificate", ca_cert)
}

/// Caches the public health check, so that unauthenticated callers cause at most one query per interval.
#[derive(Default)]
pub(crate) struct HealthCheck(Mutex<Option<(Instant, SharedFuture<BoxFuture<'static, bool>>)>>);

impl HealthCheck {
    async fn is_healthy(&self, pool: &PgPool) -> bool {
        let check = {
            let mut latest = self.0.lock();
            match &*latest {
                Some((started_at, check)) if started_at.elapsed() < CHECK_INTERVAL || check.peek().is_none() => {
                    check.clone()
                }
                _ => {
                    let pool = pool.clone();
                    let check = async move {
                        tokio::time::timeout(CHECK_TIMEOUT, is_database_reachable(&pool)).await.unwrap_or(false)
                    };
                    latest.insert((Instant::now(), check.boxed().shared())).1.clone()
                }
            }
        };
        check.await
    }
}

async fn is_database_reachable(pool: &PgPool) -> bool {
    let ping = async {
        sqlx::query("SELECT 1").execute(&mut *flynn_database::acquire(pool).await?).await.map_err(Error::from)
    };
    ping.await.inspect_err(|err| tracing::warn!(%err, "the database does not answer")).is_ok()
}

async fn status(State(api): State<ApiState>, caller: Caller, RawQuery(query): RawQuery) -> Response {
    let healthy = is_database_reachable(&api.pool).await;
    let mut data = json!({ "status": status_name(healthy), "version": api.config.version });

    // The errors of tasks may name the apps of any team.
    let asks_for_tasks = query.unwrap_or_default().split('&').any(|pair| pair == "tasks=true");
    if asks_for_tasks && caller.is_admin() {
        let mut tasks = api.task_results.list();
        // The status page shows its report to whole private networks, and an error may quote a provider's password.
        if caller.component().is_some() {
            for error in tasks.iter_mut().filter_map(|task| task.error.as_mut()) {
                "flynn-host status shows the reason".clone_into(error);
            }
        }
        data["detail"] = json!({ "tasks": tasks });
    }
    health(healthy, data)
}

async fn public_status(State(api): State<ApiState>, Extension(check): Extension<Arc<HealthCheck>>) -> Response {
    let healthy = check.is_healthy(&api.pool).await;
    health(healthy, json!({ "status": status_name(healthy) }))
}

fn status_name(healthy: bool) -> &'static str {
    if healthy { "healthy" } else { "unhealthy" }
}

fn health(healthy: bool, data: Value) -> Response {
    let code = if healthy { StatusCode::OK } else { StatusCode::INTERNAL_SERVER_ERROR };
    let body = format!("{}\n", serde_json::to_string_pretty(&json!({ "data": data })).expect("JSON"));
    (code, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}

async fn ca_cert(State(api): State<ApiState>) -> Response {
    ([(header::CONTENT_TYPE, "application/x-x509-ca-cert")], api.config.ca_cert.clone()).into_response()
}
