//! `/cluster/join`, and the keys of the controller's database.

use flynn_types::error::ApiError;
use http::Request;
use hyper::body::Incoming;

use super::body;
use super::response::{self, ApiResult};
use super::server::RequestContext;

const MAX_JOIN_REQUEST: usize = 4096;

fn no_secret() -> ApiError {
    ApiError::object_not_found("the cluster has no secret")
}

pub(super) async fn join(context: &RequestContext, request: Request<Incoming>) -> ApiResult {
    let admission = context.node.config.admission.as_ref().ok_or_else(no_secret)?;
    let request = body::read(request.into_body(), MAX_JOIN_REQUEST).await?;
    let cluster = context.node.replica.with(|s| s.registry.cluster().map(str::to_owned));
    response::json(&admission.answer_join(context.peer.ip(), cluster, &request).await?)
}

pub(super) fn database_key(context: &RequestContext) -> ApiResult {
    let key = context.node.config.admission.as_ref().and_then(|admission| admission.database_key());
    response::json(key.ok_or_else(no_secret)?.expose())
}

pub(super) fn database_keys(context: &RequestContext) -> ApiResult {
    let keys = context.node.config.admission.as_ref().map(|admission| admission.database_keys()).unwrap_or_default();
    response::json(&keys.iter().map(|key| key.expose()).collect::<Vec<_>>())
}
