//! Finds the hosts and the controller.

use flynn_controller_client::Client as Controller;
use flynn_discoverd_client::{Client as Discoverd, DiscoverdError};
use flynn_host_client::Client as HostClient;
use flynn_http_client::{Client, ClientError};
use flynn_types::discoverd::{CONTROLLER_SERVICE, HOST_SERVICE, Instance, SECRET_META};
use flynn_types::secret::Secret;
use tracing::warn;

use crate::host::{Host, QUERY_TIMEOUT};

/// A client of discoverd and of the hosts that are registered there.
#[derive(Clone, Debug)]
pub struct Cluster {
    pub discoverd: Discoverd,
    host_key: Option<Secret>,
}

#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error("cannot ask discoverd")]
    Discovery(#[from] DiscoverdError),
    #[error("host {host}")]
    Host { host: String, source: ClientError },
    #[error("{0} is down")]
    HostDown(String),
    #[error("the controller is not running")]
    ControllerDown,
}

impl Cluster {
    /// `host_key` is the key of the host API, if the hosts require one.
    pub fn new(discoverd: Discoverd, host_key: Option<Secret>) -> Self {
        Self { discoverd, host_key }
    }

    /// Returns the registered hosts, sorted by id.
    pub async fn hosts(&self) -> Result<Vec<Host>, ClusterError> {
        let mut hosts = Vec::new();
        for instance in self.discoverd.instances(HOST_SERVICE).await?.iter().rev() {
            match self.host_of(instance) {
                Some(host) => hosts.push(host),
                None => warn!(addr = instance.addr, "a host is registered with an invalid id or address"),
            }
        }

        // A host that has just changed its address is registered twice. The newer instance came first, and stays.
        hosts.sort_by(|a, b| a.id.cmp(&b.id));
        hosts.dedup_by(|a, b| a.id == b.id);
        Ok(hosts)
    }

    /// Fails unless a host with this id is registered.
    pub async fn host(&self, id: &str) -> Result<Host, ClusterError> {
        let found = self.hosts().await?.into_iter().find(|host| host.id.as_str() == id);
        found.ok_or_else(|| ClusterError::HostDown(id.to_owned()))
    }

    fn host_of(&self, instance: &Instance) -> Option<Host> {
        Some(Host {
            id: instance.meta.get("id")?.parse().ok()?,
            addr: instance.addr.clone(),
            meta: instance.meta.clone(),
            client: self.host_client(&instance.addr).ok()?,
            api: self.host_api(&instance.addr, ""),
        })
    }

    /// Returns the client of the host at `IP:PORT`, which need not be registered.
    pub fn host_client(&self, address: &str) -> Result<HostClient, ClientError> {
        HostClient::new(&format!("http://{address}"), self.host_key.as_ref().map(|key| key.expose().as_str()))
    }

    /// Returns a plain HTTP client for the endpoints below `path` of the host at `IP:PORT`.
    pub fn host_api(&self, address: &str, path: &str) -> Client {
        let client = Client::new(&format!("http://{address}{path}")).with_timeout(QUERY_TIMEOUT);
        match &self.host_key {
            Some(key) => client.with_basic_auth(key.expose()),
            None => client,
        }
    }

    /// Returns a client that follows the controller through its own deployment.
    pub async fn controller(&self) -> Result<Controller, ClusterError> {
        let instances = self.discoverd.instances(CONTROLLER_SERVICE).await?;
        let key = instances.iter().find_map(|instance| instance.meta.get(SECRET_META));
        let key = key.ok_or(ClusterError::ControllerDown)?;
        Ok(Controller::over(self.discoverd.http("http://controller.discoverd"), key))
    }
}
