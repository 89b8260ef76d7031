//! Finds the cluster's hosts and resolves its services.

use std::time::Duration;

use flynn_discoverd_client::Client as Discoverd;
use flynn_host_client::Client as HostClient;
use flynn_types::discoverd::Instance;
use flynn_types::host::HostStatus;
use flynn_types::id::HostId;
use futures_util::future::join_all;
use tokio::time::Instant;

use crate::error::{Result, ResultExt as _, error_chain, failure};
use crate::options::Options;

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);
const HOST_POLL_INTERVAL: Duration = Duration::from_secs(1);
const DISCOVERD_PORT: u16 = 1111;

/// A reachable host.
#[derive(Clone, Debug)]
pub(crate) struct Host {
    pub(crate) id: HostId,
    /// The address at which other hosts reach it.
    pub(crate) ip: String,
    pub(crate) client: HostClient,
}

/// The hosts that the operator named, and a discoverd client that can use any of them. They are asked by address, because
/// discovery may have no leader yet.
#[derive(Debug)]
pub(crate) struct InitialHosts {
    pub(crate) hosts: Vec<Host>,
    pub(crate) discoverd: Discoverd,
}

impl InitialHosts {
    /// Waits until `options.min_hosts` hosts respond.
    pub(crate) async fn wait_for_hosts(options: &Options) -> Result<Self> {
        let clients = options.hosts.iter().map(|url| {
            let client = HostClient::new(url, options.host_key.as_ref().map(|key| key.expose().as_str()))
                .with_context(|| format!("use host {url}"))?;
            Ok((url.clone(), client))
        });
        let clients = clients.collect::<Result<Vec<_>>>()?;
        let deadline = Instant::now() + options.timeout;
        let hosts = loop {
            let (found, missing) = probe_hosts(&clients).await;
            if found.len() >= options.min_hosts {
                break found;
            }
            if Instant::now() + HOST_POLL_INTERVAL >= deadline {
                let required = options.min_hosts;
                let online = found.len();
                let mut text =
                    format!("timed out waiting for {required} hosts to come online (currently {online} online)");
                missing.iter().for_each(|line| text += &format!("\n{line}"));
                return Err(failure(text));
            }
            tokio::time::sleep(HOST_POLL_INTERVAL).await;
        };
        let servers: Vec<_> = hosts.iter().map(|host| format!("http://{}:{DISCOVERD_PORT}", host.ip)).collect();
        let discoverd = Discoverd::from_list(&servers.join(",")).with_context(|| "use discovery".into())?;
        Ok(Self { hosts, discoverd })
    }

    /// Returns the hosts' addresses, sorted.
    pub(crate) fn ips(&self) -> Vec<String> {
        let mut ips: Vec<_> = self.hosts.iter().map(|host| host.ip.clone()).collect();
        ips.sort();
        ips
    }

    pub(crate) fn host(&self, id: &HostId) -> Result<&Host> {
        let found = self.hosts.iter().find(|host| host.id == *id);
        found.ok_or_else(|| failure(format!("host {id} was part of this bootstrap and does not answer any more")))
    }

    /// Waits until a service has an instance, and returns all its instances.
    async fn instances(&self, service: &str, timeout: Duration) -> Result<Vec<Instance>> {
        let found = poll(timeout, || async {
            let instances =
                self.discoverd.instances(service).await.with_context(|| format!("ask discovery for {service}"))?;
            if instances.is_empty() {
                return Err(failure(format!("no instance of {service} is registered")));
            }
            Ok(instances)
        });
        found.await
    }

    /// Replaces a `.discoverd` name in `url` with the address of one instance.
    pub(crate) async fn resolve(&self, url: &str, timeout: Duration) -> Result<String> {
        Ok(self.resolve_all(url, timeout).await?.swap_remove(0))
    }

    /// Like [`Self::resolve`], for each of the instances; never empty.
    pub(crate) async fn resolve_all(&self, url: &str, timeout: Duration) -> Result<Vec<String>> {
        let Some((scheme, rest)) = url.split_once("://") else { return Ok(vec![url.to_owned()]) };
        let end = rest.find(['/', '?']).unwrap_or(rest.len());
        let (authority, path) = rest.split_at(end);
        let name = authority.split(':').next().unwrap_or_default();
        let Some(service) = name.strip_suffix(".discoverd") else { return Ok(vec![url.to_owned()]) };
        let instances = match service.strip_prefix("leader.") {
            Some(service) => vec![self.leader(service, timeout).await?],
            None => self.instances(service, timeout).await?,
        };
        Ok(instances.into_iter().map(|instance| format!("{scheme}://{}{path}", instance.addr)).collect())
    }

    async fn leader(&self, service: &str, timeout: Duration) -> Result<Instance> {
        let found = poll(timeout, || async {
            let leader =
                self.discoverd.leader(service).await.with_context(|| format!("ask discovery for {service}"))?;
            leader.ok_or_else(|| failure(format!("{service} has no leader")))
        });
        found.await
    }
}

async fn probe_hosts(clients: &[(String, HostClient)]) -> (Vec<Host>, Vec<String>) {
    let responses = join_all(clients.iter().map(|(_, client)| client.status())).await;
    let mut found = Vec::<Host>::new();
    let mut missing = Vec::new();
    for ((url, client), response) in clients.iter().zip(responses) {
        let host = response.with_context(|| format!("ask {url}")).and_then(|status| host(status, client));
        match host {
            // The host was listed under two addresses.
            Ok(host) if found.iter().any(|it| it.id == host.id) => {}
            Ok(host) => found.push(host),
            Err(err) => missing.push(error_chain(&err)),
        }
    }
    (found, missing)
}

fn host(status: HostStatus, client: &HostClient) -> Result<Host> {
    let id = status.id.parse().with_context(|| format!("read the host's id {:?}", status.id))?;
    let authority = status.url.split("://").nth(1).unwrap_or_default();
    let ip = authority.rsplit_once(':').map_or(authority, |(ip, _)| ip).to_owned();
    Ok(Host { id, ip, client: client.clone() })
}

/// Polls until `attempt` succeeds. Returns the last error after `timeout`.
pub(crate) async fn poll<T, F: Future<Output = Result<T>>>(
    timeout: Duration,
    mut attempt: impl FnMut() -> F,
) -> Result<T> {
    let deadline = Instant::now() + timeout;
    loop {
        match attempt().await {
            Ok(found) => return Ok(found),
            Err(err) if Instant::now() + POLL_INTERVAL >= deadline => {
                return Err(err).with_context(|| format!("waited {} s", timeout.as_secs()));
            }
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}
