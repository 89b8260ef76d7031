//! Preflight and health checks, enabling the cluster monitor, and the `log` action.

use std::time::Duration;

use flynn_types::discoverd::{ServiceConfig, ServiceMeta};
use flynn_types::host::Port;
use flynn_types::network::{self, NetworkPolicy};
use futures_util::future::join_all;
use serde::Deserialize;
use serde_json::{Value, json, value::RawValue};
use tokio::time::Instant;

use super::outcome::Outcome;
use crate::cluster::POLL_INTERVAL;
use crate::context::Context;
use crate::error::{Result, ResultExt as _, error_chain, failure};

/// Fails if one of these environment variables is unset.
#[derive(Deserialize)]
pub(crate) struct RequireEnv {
    #[serde(default)]
    vars: Vec<String>,
}

impl RequireEnv {
    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
        let missing: Vec<_> = self.vars.into_iter().filter(|name| context.env_var(name).is_none()).collect();
        if missing.is_empty() {
            return Ok(Outcome::empty());
        }
        Err(failure(format!("Missing required environment variable(s): {}", missing.join(", "))))
    }
}

/// Fails if one of these ports is in use on any host.
#[derive(Deserialize)]
pub(crate) struct ResourceCheck {
    #[serde(default)]
    ports: Vec<Port>,
}

impl ResourceCheck {
    /// Skipped once it has passed, because the jobs of this bootstrap then use the ports.
    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
        if context.is_done() {
            return Ok(Outcome::empty());
        }
        let hosts = &context.cluster.hosts;
        let responses = join_all(hosts.iter().map(|host| host.client.check_resources(&self.ports))).await;
        let conflicts = hosts.iter().zip(responses).filter_map(|(host, response)| {
            let err = response.err()?;
            Some(format!("host {}: {}", host.id, flynn_types::error::with_causes(&err)))
        });
        let conflicts: Vec<_> = conflicts.collect();
        if conflicts.is_empty() {
            return Ok(Outcome::empty());
        }
        Err(failure(format!("conflicts detected:\n{}", conflicts.join("\n"))))
    }
}

/// Waits until all services are healthy. A timeout is reported but does not fail the step.
#[derive(Deserialize)]
pub(crate) struct StatusCheck {
    url: String,
    /// Seconds.
    #[serde(default)]
    timeout: Option<u64>,
}

const STATUS_TIMEOUT: u64 = 60;

impl StatusCheck {
    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
        let deadline = Instant::now() + Duration::from_secs(self.timeout.unwrap_or(STATUS_TIMEOUT));
        loop {
            let unhealthy = match self.unhealthy_services(context).await {
                Ok(unhealthy) if unhealthy.is_empty() => return Ok(Outcome::text("all services healthy")),
                Ok(unhealthy) => format!("unhealthy services: {}", unhealthy.join(", ")),
                Err(err) => error_chain(&err),
            };
            if Instant::now() + POLL_INTERVAL >= deadline {
                context.info(&unhealthy);
                return Ok(Outcome::empty());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn unhealthy_services(&self, context: &Context<'_>) -> Result<Vec<String>> {
        let url = context.cluster.resolve(&self.url, POLL_INTERVAL).await?;
        let client = flynn_http::Client::new(&url);
        let request = http::Request::get(&url).body(bytes::Bytes::new()).with_context(|| format!("ask {url}"))?;
        let response = client.send_as_is(request, 1 << 20).await.with_context(|| format!("ask {url}"))?;
        if response.status() == http::StatusCode::OK {
            return Ok(Vec::new());
        }
        let body: Value =
            serde_json::from_slice(response.body()).with_context(|| format!("read the answer of {url}"))?;
        let Some(Value::Object(services)) = body.pointer("/data/detail") else {
            return Err(failure(format!("{url} answers {}", response.status())));
        };
        let healthy = |status: &Value| status.get("status").and_then(Value::as_str) == Some("healthy");
        Ok(services.iter().filter(|(_, status)| !healthy(status)).map(|(name, _)| name.clone()).collect())
    }
}

/// Lets hosts repair the cluster.
#[derive(Deserialize)]
pub(crate) struct ClusterMonitor {
    #[serde(default)]
    enabled: bool,
}

const MONITOR_SERVICE: &str = "cluster-monitor";

impl ClusterMonitor {
    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
        let discoverd = &context.cluster.discoverd;
        match discoverd.add_service(MONITOR_SERVICE, &ServiceConfig::default()).await {
            Err(err) if !err.is_conflict() => {
                return Err(err).with_context(|| format!("create the service {MONITOR_SERVICE}"));
            }
            _ => {}
        }
        let text = json!({"enabled": self.enabled, "hosts": context.cluster.hosts.len()}).to_string();
        let current = discoverd.meta(MONITOR_SERVICE).await.ok().flatten();
        let mut meta = ServiceMeta::default();
        meta.index = current.map_or(0, |meta| meta.index);
        meta.data = Some(RawValue::from_string(text).with_context(|| "write metadata".into())?);
        discoverd
            .set_meta(MONITOR_SERVICE, &meta)
            .await
            .with_context(|| format!("write the metadata of {MONITOR_SERVICE}"))?;
        Ok(Outcome::empty())
    }
}

/// Isolates the apps of a new cluster from each other.
#[derive(Deserialize)]
pub(crate) struct IsolateApps {}

impl IsolateApps {
    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
        let discoverd = &context.cluster.discoverd;
        let failed = || "write the network policy".to_owned();
        // The monitor is enabled last. A cluster that has it is from an earlier release, and keeps its open network.
        if discoverd.meta(MONITOR_SERVICE).await.with_context(failed)?.is_none() {
            let first =
                |stored: Option<_>| stored.is_none().then(|| NetworkPolicy { isolated: true, ..Default::default() });
            discoverd.document(network::SERVICE).update(first).await.with_context(failed)?;
        }
        Ok(Outcome::empty())
    }
}

/// Prints a message, such as the final instructions for using the cluster.
#[derive(Deserialize)]
pub(crate) struct Log {
    #[serde(default)]
    output: String,
}

impl Log {
    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
        if let Some(rest) = self.output.strip_prefix('\n') {
            context.print("");
            context.print(rest);
            return Ok(Outcome::empty());
        }
        Ok(Outcome::text(self.output))
    }
}
