//! `/host/metrics`, `/host/logs/:app`: this host's share of the past.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, State};
use flynn_http::Failure;
use flynn_logmux::SearchError;
use flynn_types::error::{ApiError, with_causes};
use flynn_types::log_search::{LogPage, LogQuery, LogRange};
use flynn_types::metrics::{SeriesQuery, SeriesSet};

use crate::host::Host;

pub(super) async fn metrics(
    State(host): State<Arc<Host>>,
    Query(query): Query<SeriesQuery>,
) -> Result<Json<SeriesSet>, Failure> {
    let found = flynn_tasks::blocking(move || host.history().query(&query)).await;
    Ok(Json(found.map_err(|err| ApiError::internal(err.to_string()))?))
}

pub(super) async fn logs(
    State(host): State<Arc<Host>>,
    Path(app): Path<String>,
    Query(query): Query<LogQuery>,
) -> Result<Json<LogPage>, Failure> {
    respond(host.runner().logs.search(&app, query).await)
}

pub(super) async fn log_range(
    State(host): State<Arc<Host>>,
    Path(app): Path<String>,
    Query(range): Query<LogRange>,
) -> Result<Json<LogPage>, Failure> {
    respond(host.runner().logs.range(&app, range).await)
}

fn respond(page: Result<LogPage, SearchError>) -> Result<Json<LogPage>, Failure> {
    match page {
        Ok(page) => Ok(Json(page)),
        Err(err @ SearchError::Read(_)) => Err(ApiError::internal(with_causes(&err)).into()),
        Err(err) => Err(ApiError::validation("", &with_causes(&err)).into()),
    }
}
