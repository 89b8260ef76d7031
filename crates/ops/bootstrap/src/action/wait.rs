//! Waits for hosts and for the services that earlier steps started.

use std::time::Duration;

use flynn_sirenia_client::Client as Peer;
use flynn_types::discoverd::HOST_SERVICE;
use serde::Deserialize;

use super::outcome::Outcome;
use crate::cluster::{self, POLL_INTERVAL};
use crate::context::Context;
use crate::error::{Result, ResultExt as _, failure};

/// How long a service may take.
const SERVICE_TIMEOUT: Duration = Duration::from_secs(300);

/// Waits until a URL responds.
#[derive(Deserialize)]
pub(crate) struct Wait {
    /// `http://…`, `https://…` or `tcp://…`
    url: String,
    /// Overrides the `Host` header.
    #[serde(default)]
    host: String,
    #[serde(default)]
    status: Option<u16>,
    /// Seconds.
    #[serde(default)]
    timeout: Option<u64>,
}

impl Wait {
    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
        let timeout = self.timeout.map_or(SERVICE_TIMEOUT, Duration::from_secs);
        let url = &self.url;
        cluster::poll(timeout, || self.probe_any(context)).await.with_context(|| format!("wait for {url}"))?;
        Ok(Outcome::empty())
    }

    async fn probe_any(&self, context: &Context<'_>) -> Result<()> {
        // One response is enough, because a firewall may hide the instances on other hosts.
        let urls = context.cluster.resolve_all(&self.url, POLL_INTERVAL).await?;
        let probes = urls.iter().map(|url| Box::pin(self.probe(url)));
        futures_util::future::select_ok(probes).await.map(drop)
    }

    async fn probe(&self, url: &str) -> Result<()> {
        if let Some(address) = url.strip_prefix("tcp://") {
            let connected = tokio::net::TcpStream::connect(address).await;
            return connected.map(drop).with_context(|| format!("connect to {address}"));
        }
        let mut request = http::Request::get(url);
        if !self.host.is_empty() {
            request = request.header(http::header::HOST, &self.host);
        }
        let request = request.body(bytes::Bytes::new()).with_context(|| format!("ask {url}"))?;
        let client = flynn_http::Client::new(url).with_timeout(Duration::from_secs(5));
        let status = client.send_as_is(request, 1 << 20).await.with_context(|| format!("ask {url}"))?.status().as_u16();
        let expected = self.status.unwrap_or(200);
        if status == expected { Ok(()) } else { Err(failure(format!("{url} answers {status}, not {expected}"))) }
    }
}

/// Waits until a database accepts writes.
#[derive(Deserialize)]
pub(crate) struct SireniaWait {
    service: String,
}

impl SireniaWait {
    pub(super) fn new(service: &str) -> Self {
        Self { service: service.to_owned() }
    }

    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
        let service = &self.service;
        let leader = cluster::poll(SERVICE_TIMEOUT, || async {
            let leader = context
                .cluster
                .discoverd
                .leader(service)
                .await
                .with_context(|| format!("ask discovery for {service}"))?;
            leader.ok_or_else(|| failure(format!("{service} has no primary yet")))
        });
        let peer = Peer::of(&leader.await?).with_context(|| format!("use the primary of {service}"))?;
        peer.wait_for_read_write(SERVICE_TIMEOUT)
            .await
            .with_context(|| format!("wait until {service} takes writes"))?;
        Ok(Outcome::empty())
    }
}

/// Waits until all hosts have a network and discovery.
#[derive(Deserialize)]
pub(crate) struct WaitHosts {}

impl WaitHosts {
    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
        let expected = context.options.min_hosts;
        cluster::poll(context.options.timeout, || async {
            let registered = context.cluster.discoverd.instances(HOST_SERVICE).await;
            let registered = registered.with_context(|| "ask discovery for the hosts".into())?.len();
            if registered < expected {
                return Err(failure(format!("{registered} of {expected} hosts are registered")));
            }
            for host in &context.cluster.hosts {
                let status = host.client.status().await.with_context(|| format!("ask host {}", host.id))?;
                let has_network = status.network.is_some_and(|network| !network.subnet.is_empty());
                if !has_network || status.discoverd.is_none_or(|it| it.url.is_empty()) {
                    return Err(failure(format!("host {} has no network yet", host.id)));
                }
            }
            Ok(())
        })
        .await
        .map(|()| Outcome::empty())
    }
}
