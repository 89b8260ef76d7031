//! Probes the health of components.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use bytes::Bytes;
use flynn_discoverd_client::{Client as Discoverd, DiscoverdError};
use flynn_http::Client;
use flynn_types::discoverd::Instance;
use flynn_types::status::{Health, Status, StatusBody};
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use http::{Request, header};
use tracing::debug;

use crate::components::{Component, ProbeTarget};

/// Applies separately to the discoverd lookup and to each instance's response.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// Per component.
const MAX_INSTANCES: usize = 5;
const MAX_RESPONSE_SIZE: usize = 1 << 20;
/// The instance metadata that holds a component's key.
const KEY: &str = "AUTH_KEY";

/// Probes all components and returns the cluster's status.
pub(crate) async fn cluster(components: &'static [Component], discoverd: &Discoverd, version: &str) -> Status {
    let probes =
        components.iter().map(|component| async move { (component, probe(*component, discoverd.clone()).await) });
    let reported = join_all(probes).await;
    let healthy = reported.iter().all(|(component, status)| component.optional || status.is_healthy());
    let detail: BTreeMap<_, _> = reported.into_iter().map(|(component, status)| (component.name, status)).collect();
    let status = Status::new(if healthy { Health::Healthy } else { Health::Unhealthy }, version);
    Status { detail: serde_json::to_value(detail).ok(), ..status }
}

/// Returns the first healthy response, or else any response, or else an unreachable status.
async fn probe(component: Component, discoverd: Discoverd) -> Status {
    let found = tokio::time::timeout(STATUS_TIMEOUT, instances(component, &discoverd)).await;
    let instances = match found {
        Ok(Ok(instances)) => instances,
        Ok(Err(err)) => {
            debug!(component = component.name, %err, "cannot look up the component in discoverd");
            return Status::unreachable();
        }
        Err(_) => return Status::unreachable(),
    };
    let probes = instances.into_iter().take(MAX_INSTANCES).map(move |instance| probe_instance(component, instance));
    let mut responses = std::pin::pin!(futures_util::stream::iter(probes).buffer_unordered(MAX_INSTANCES));
    let mut unhealthy = None;
    while let Some(response) = responses.next().await {
        match response {
            Some(status) if status.is_healthy() => return status,
            other => unhealthy = other.or(unhealthy),
        }
    }
    unhealthy.unwrap_or_else(Status::unreachable)
}

async fn instances(component: Component, discoverd: &Discoverd) -> Result<Vec<Instance>, DiscoverdError> {
    match component.target {
        ProbeTarget::Any => discoverd.instances(component.service).await,
        ProbeTarget::Leader => Ok(discoverd.leader(component.service).await?.into_iter().collect()),
    }
}

async fn probe_instance(component: Component, instance: Instance) -> Option<Status> {
    let (host, registered) = instance.addr.rsplit_once(':')?;
    let port = component.port.map_or_else(|| registered.to_owned(), |port| port.to_string());
    let base = format!("http://{host}:{port}");
    let mut request = Request::get(format!("{base}/.well-known/status"));
    if let Some(key) = instance.meta.get(KEY) {
        let encoded = base64::prelude::BASE64_STANDARD.encode(format!(":{key}"));
        request = request.header(header::AUTHORIZATION, format!("Basic {encoded}"));
    }
    let client = Client::new(&base).with_timeout(STATUS_TIMEOUT).with_connect_retry_timeout(Duration::ZERO);
    let response = client.send_as_is(request.body(Bytes::new()).ok()?, MAX_RESPONSE_SIZE).await;
    let response =
        response.inspect_err(|err| debug!(component = component.name, %err, "component is unreachable")).ok()?;
    let reported = serde_json::from_slice::<StatusBody>(response.body()).ok().map(|body| body.data);
    // The HTTP status overrides a body that claims to be healthy.
    let health = if response.status() == 200 { Health::Healthy } else { Health::Unhealthy };
    match reported {
        Some(status) if !status.is_healthy() => Some(status),
        Some(status) => Some(Status { status: health, ..status }),
        None => Some(Status { status: health, version: None, detail: None }),
    }
}
