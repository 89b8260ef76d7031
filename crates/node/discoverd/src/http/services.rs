//! Services, instances, leaders and metadata.

use std::sync::Arc;
use std::time::Duration;

use flynn_types::discoverd::{Instance, LeaderChange, LeaderType, ServiceConfig, ServiceMeta, validate_service_name};
use flynn_types::error::{ApiError, ErrorCode};
use http::{HeaderMap, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use serde_json::json;
use serde_json::value::RawValue;

use super::body;
use super::compact::compact;
use super::response::{self, ApiResult, Body};
use super::server::RequestContext;
use crate::EventKinds;
use crate::peer::Heartbeat;
use crate::registry::{Command, CommandResult, Refusal};
use crate::replica::OCCUPANCY_TOPIC;

/// How long a plain read waits for a node that has just started.
const FRESH_READ_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn status(context: &RequestContext) -> Response<Body> {
    let store_error = context.node.status.borrow().store_error.clone();
    let version = &context.node.config.version;
    match store_error {
        None => response::pretty(StatusCode::OK, &json!({"data": {"status": "healthy", "version": version}})),
        Some(reason) => response::pretty(
            StatusCode::INTERNAL_SERVER_ERROR,
            &json!({"data": {"status": "unhealthy", "version": version, "detail": {"store": reason}}}),
        ),
    }
}

pub(super) async fn names(context: &RequestContext, request: &Request<Incoming>, consistent: bool) -> ApiResult {
    if wants_events(request.headers()) {
        wait_until_caught_up(context, consistent).await?;
        return Ok(context.stream(OCCUPANCY_TOPIC, EventKinds::ALL));
    }
    wait_until_readable(context, consistent).await?;
    response::json(&context.node.replica.with(|s| s.registry.service_names()))
}

pub(super) async fn add(context: &RequestContext, service: String, request: Request<Incoming>) -> ApiResult {
    check_name(&service)?;
    body::check_content_type(request.headers())?;
    let config: ServiceConfig = body::json(request.into_body()).await?;
    write(context, Command::AddService { service, leader_type: config.leader_type }).await?;
    Ok(response::empty())
}

pub(super) async fn remove(context: &RequestContext, service: String) -> ApiResult {
    check_name(&service)?;
    write(context, Command::RemoveService { service }).await?;
    Ok(response::empty())
}

pub(super) async fn watch(context: &RequestContext, service: &str, consistent: bool) -> ApiResult {
    wait_until_caught_up(context, consistent).await?;
    Ok(context.stream(service, EventKinds::ALL))
}

pub(super) async fn set_meta(context: &RequestContext, service: String, request: Request<Incoming>) -> ApiResult {
    body::check_content_type(request.headers())?;
    let meta: ServiceMeta = body::json(request.into_body()).await?;
    let data = meta.data.as_ref().map_or_else(|| "null".to_owned(), |data| compact(data.get()));
    if data.len() > body::MAX_META {
        let message = format!("service metadata is longer than {} bytes", body::MAX_META);
        return Err(ApiError::new(ErrorCode::BodyTooBig, message));
    }
    let leader_id = Some(meta.leader_id.clone()).filter(|id| !id.is_empty());
    let command = Command::SetMeta { service, data: data.clone(), index: meta.index, leader_id };
    match write(context, command).await? {
        CommandResult::Meta { index } => {
            response::json(&ServiceMeta { data: RawValue::from_string(data).ok(), index, leader_id: meta.leader_id })
        }
        CommandResult::Done => Err(ApiError::internal("the write of metadata gave no index")),
    }
}

pub(super) async fn meta(context: &RequestContext, service: &str, consistent: bool) -> ApiResult {
    wait_until_readable(context, consistent).await?;
    let meta = context.node.replica.with(|s| s.registry.meta(service));
    response::json(&meta.ok_or_else(|| ApiError::object_not_found("service meta not found"))?)
}

pub(super) async fn put_instance(context: &RequestContext, service: String, request: Request<Incoming>) -> ApiResult {
    let mut instance: Instance = body::json(request.into_body()).await?;
    instance.index = 0;
    context.caller.check_instance(&service, &instance)?;
    let node = &context.node;
    // An unchanged registration was validated before.
    if let Some(epoch) = node.replica.with(|s| s.registry.epoch_if_unchanged(&service, &instance)) {
        let heartbeat = Heartbeat { service: service.clone(), id: instance.id.clone(), epoch };
        if node.heartbeat(heartbeat).await {
            return Ok(response::empty());
        }
    }
    instance.validate().map_err(|err| ApiError::validation("", &err.to_string()))?;
    write(context, Command::AddInstance { service, instance }).await?;
    Ok(response::empty())
}

pub(super) async fn remove_instance(context: &RequestContext, service: String, id: String) -> ApiResult {
    if let Some(registered) = context.node.replica.with(|s| s.registry.instance(&service, &id)) {
        context.caller.check_instance(&service, &registered)?;
    }
    write(context, Command::RemoveInstance { service, id }).await?;
    Ok(response::empty())
}

pub(super) async fn instances(
    context: &RequestContext,
    service: &str,
    request: &Request<Incoming>,
    consistent: bool,
) -> ApiResult {
    if wants_events(request.headers()) {
        wait_until_caught_up(context, consistent).await?;
        return Ok(context.stream(service, EventKinds::INSTANCES));
    }
    wait_until_readable(context, consistent).await?;
    let mut instances = context.node.replica.with(|s| s.registry.instances(service));
    if instances.is_empty() {
        return Err(ApiError::object_not_found(format!("service not found: {service:?}")));
    }
    if context.caller.is_restricted(service) {
        instances =
            instances.into_iter().map(|instance| Arc::new(context.caller.view_of(service, &instance))).collect();
    }
    response::json(&instances)
}

pub(super) async fn set_leader(context: &RequestContext, service: String, request: Request<Incoming>) -> ApiResult {
    let is_leader = context.node.status.borrow().is_leader;
    // This check comes first, as in Go. Only the leader's state is certain to be current.
    if is_leader && context.node.replica.with(|s| s.registry.leader_type(&service)) != Some(LeaderType::Manual) {
        return Err(refused(&Refusal::NotManual));
    }
    body::check_content_type(request.headers())?;
    let change: LeaderChange = body::json(request.into_body()).await?;
    write(context, Command::SetLeader { service, id: change.id }).await?;
    Ok(response::empty())
}

pub(super) async fn leader(
    context: &RequestContext,
    service: &str,
    request: &Request<Incoming>,
    consistent: bool,
) -> ApiResult {
    if wants_events(request.headers()) {
        wait_until_caught_up(context, consistent).await?;
        return Ok(context.stream(service, EventKinds::LEADER));
    }
    wait_until_readable(context, consistent).await?;
    let leader = context.node.replica.with(|s| s.registry.leader(service));
    let leader = leader.ok_or_else(|| ApiError::object_not_found("no leader found"))?;
    if context.caller.is_restricted(service) {
        return response::json(&context.caller.view_of(service, &leader));
    }
    response::json(&leader)
}

fn check_name(service: &str) -> Result<(), ApiError> {
    validate_service_name(service).map_err(|err| ApiError::validation("", &err.to_string()))
}

fn wants_events(headers: &HeaderMap) -> bool {
    let mut accepted = headers.get_all(header::ACCEPT).iter();
    accepted.any(|value| value.to_str().is_ok_and(|text| text.contains("text/event-stream")))
}

/// Waits until the node can serve a read. A plain read may be stale, but a node that has just started gets a moment to
/// catch up, and fails if it has no state at all.
async fn wait_until_readable(context: &RequestContext, consistent: bool) -> Result<(), ApiError> {
    let node = &context.node;
    if consistent {
        return node.linearize().await;
    }
    if node.wait_until_ready(FRESH_READ_TIMEOUT).await || node.replica.with(|s| s.last_applied.is_some()) {
        return Ok(());
    }
    Err(ApiError::unavailable("discoverd: no known leader"))
}

/// Waits until the node can serve a stream. A stream must not show an older state than the node showed before a
/// restart, because a resuming client would conclude that instances disappeared.
async fn wait_until_caught_up(context: &RequestContext, consistent: bool) -> Result<(), ApiError> {
    let node = &context.node;
    if consistent {
        return node.linearize().await;
    }
    if node.wait_until_ready(node.config.timing.leader_timeout).await {
        return Ok(());
    }
    Err(ApiError::unavailable("discoverd: no known leader"))
}

pub(super) async fn write(context: &RequestContext, command: Command) -> Result<CommandResult, ApiError> {
    context.node.write(command).await?.map_err(|refusal| refused(&refusal))
}

fn refused(refusal: &Refusal) -> ApiError {
    let code = match refusal {
        Refusal::ServiceExists(_) | Refusal::MetaExists(_) => ErrorCode::ObjectExists,
        Refusal::ServiceMissing(_) => ErrorCode::ObjectNotFound,
        Refusal::MetaMissing(_) | Refusal::MetaWrongIndex(_) => ErrorCode::PreconditionFailed,
        Refusal::NotManual => ErrorCode::Validation,
    };
    ApiError::new(code, refusal.to_string())
}
