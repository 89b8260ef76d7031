//! Metrics with history, and their current values for Prometheus.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use chrono::Utc;
use flynn_core::ApiState;
use flynn_core::auth::{Authorized, Caller, Permission, Rights};
use flynn_endpoints::{Endpoints, QueryInput};
use flynn_store::Result;
use flynn_types::access::Action;
use flynn_types::metrics::{AppMetrics, ClusterMetrics, MetricsQuery, Values};

use crate::chart::Axis;
use crate::prometheus;
use crate::samples::collect;

/// By then, all hosts have taken the last sample of a minute.
const SETTLE_SECONDS: i64 = 10;

/// The charts of an app.
#[derive(serde::Serialize, schemars::JsonSchema)]
#[schemars(rename = "AppMetrics")]
struct AppCharts {
    #[serde(flatten)]
    metrics: AppMetrics,
    /// By process type: the mean number of jobs in each step.
    jobs: BTreeMap<String, Values>,
}

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/apps/{app}/metrics", Permission::App(Action::Read), "Charts of an app", of_app)
        .query::<MetricsQuery>()
        .get("/cluster/metrics", Permission::Cluster, "Charts of the hosts", of_hosts)
        .query::<MetricsQuery>()
        .get("/metrics", Permission::AnyCaller, "The last full minute, for Prometheus", scrape)
}

async fn of_app(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    QueryInput(query): QueryInput<MetricsQuery>,
) -> Result<Json<AppCharts>> {
    let axis = Axis::of(&query, Utc::now().timestamp())?;
    let (series, missing_hosts) = collect(&api, &axis.query(Some(&app.id))).await?;
    Ok(Json(AppCharts { jobs: axis.jobs(&series), metrics: axis.app(&series, missing_hosts) }))
}

async fn of_hosts(
    State(api): State<ApiState>,
    QueryInput(query): QueryInput<MetricsQuery>,
) -> Result<Json<ClusterMetrics>> {
    let axis = Axis::of(&query, Utc::now().timestamp())?;
    let (series, missing_hosts) = collect(&api, &axis.query(Some(""))).await?;
    Ok(Json(axis.cluster(&series, missing_hosts)))
}

async fn scrape(State(api): State<ApiState>, caller: Caller) -> Result<Response> {
    let apps = caller.apps(&mut *api.sql().await?, Action::Read).await?;
    let mut names: BTreeMap<_, _> = apps.into_iter().map(|owned| (owned.app.id, owned.app.name)).collect();
    // An administrator's token shows the hosts even if it can only read.
    if caller.rights == Rights::Everything && caller.scope.app_ids.is_none() {
        names.insert(String::new(), String::new());
    }

    let minute = Axis::ending_at((Utc::now().timestamp() - SETTLE_SECONDS) / 60 * 60, 60, 1);
    let (series, missing_hosts) = collect(&api, &minute.query(None)).await?;
    let text = prometheus::render(&series, &names, missing_hosts.len());
    Ok(([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response())
}
