//! Reads the state of the cluster, and calls its hosts.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use flynn_controller_client::Client as Controller;
use flynn_discoverd_client::{Client as Discoverd, DiscoverdError, Document};
use flynn_http::{Client, ClientError};
use flynn_release::{Source, Version};
use flynn_types::discoverd::SECRET_META;
use flynn_types::error::with_causes;
use flynn_types::secret::Secret;
use flynn_types::status::{Status, StatusBody};
use futures_util::future::join_all;
use http::{Method, Request};

use crate::{HostReleases, SERVICE, State};

const STATUS_URL: &str = "http://status-web.discoverd/";
/// The status lists these as unhealthy in clusters that do not have them.
const OPTIONAL_COMPONENTS: [&str; 2] = ["mariadb", "mongodb"];
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// For downloads between hosts, and for the replacement of a daemon.
const ACTION_TIMEOUT: Duration = Duration::from_secs(900);
const MAX_STATUS_SIZE: usize = 1 << 20;

/// A client of discoverd and of the hosts that are registered there.
#[derive(Clone, Debug)]
pub struct Cluster {
    discoverd: Discoverd,
    host_key: Option<Secret>,
}

#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error("cannot ask discoverd")]
    Discovery(#[from] DiscoverdError),
    #[error("host {host}")]
    Host { host: String, source: ClientError },
    #[error("{0} is not running")]
    Down(String),
}

impl Cluster {
    /// `host_key` is the key of the host API, if the hosts require one.
    pub fn new(discoverd: Discoverd, host_key: Option<Secret>) -> Self {
        Self { discoverd, host_key }
    }

    pub(crate) fn discoverd(&self) -> &Discoverd {
        &self.discoverd
    }

    pub fn document(&self) -> Document<State> {
        self.discoverd.document(SERVICE)
    }

    /// Returns the registered hosts' addresses by id.
    async fn addresses(&self) -> Result<BTreeMap<String, String>, ClusterError> {
        let instances = self.discoverd.instances("flynn-host").await?;
        Ok(instances.into_iter().filter_map(|host| Some((host.meta.get("id")?.clone(), host.addr))).collect())
    }

    /// Returns a client for the endpoints below `path` of a host's API, with the hosts' key.
    pub fn host_api(&self, address: &str, path: &str) -> Client {
        let client = Client::new(&format!("http://{address}{path}")).with_timeout(QUERY_TIMEOUT);
        self.host_key.iter().fold(client, |client, key| client.with_basic_auth(key.expose()))
    }

    /// Returns the releases of each registered host, or the reason why they are unknown.
    pub async fn hosts(&self) -> Result<BTreeMap<String, Result<HostReleases, String>>, ClusterError> {
        let hosts = self.addresses().await?.into_iter().map(async |(id, address)| (id, self.releases(&address).await));
        Ok(join_all(hosts).await.into_iter().collect())
    }

    async fn releases(&self, address: &str) -> Result<HostReleases, String> {
        self.host_api(address, "").get_json("/host/releases").await.map_err(|err| match err.status() {
            Some(404) => "its daemon is too old for this command; update it step by step".to_owned(),
            _ => with_causes(&err),
        })
    }

    /// Returns the repositories of the hosts that respond: of all, or of those that have a version.
    pub async fn mirrors(&self, version: Option<Version>) -> Vec<Source> {
        let mirrors = self.addresses().await.unwrap_or_default().into_values().map(async |address| {
            let downloaded = self.releases(&address).await.ok()?.downloaded;
            let has_version = version.is_none_or(|version| downloaded.contains(&version));
            has_version.then(|| Source::web(self.host_api(&address, "/host/repository")))
        });
        join_all(mirrors).await.into_iter().flatten().collect()
    }

    /// Sends a request to `/host/releases/PATH` of a host.
    pub(crate) async fn call(&self, host: &str, method: Method, path: &str) -> Result<(), ClusterError> {
        let address = self.addresses().await?.remove(host).ok_or_else(|| ClusterError::Down(format!("host {host}")))?;
        let client = self.host_api(&address, "/host/releases/").with_timeout(ACTION_TIMEOUT);
        let response = client.send(method, &format!("/{path}")).await;
        response.map_err(|source| ClusterError::Host { host: host.to_owned(), source })
    }

    /// Returns a client that follows the controller through its own deployment.
    pub async fn controller(&self) -> Result<Controller, ClusterError> {
        let instances = self.discoverd.instances("controller").await?;
        let key = instances.iter().find_map(|instance| instance.meta.get(SECRET_META));
        let key = key.ok_or_else(|| ClusterError::Down("the controller".to_owned()))?;
        Ok(Controller::over(self.discoverd.http("http://controller.discoverd"), key))
    }

    /// Fails with the reason unless the status service finds all components healthy.
    pub async fn check_health(&self) -> Result<(), String> {
        let request = Request::get(STATUS_URL).body(Bytes::new()).expect("a valid request");
        let client = self.discoverd.http(STATUS_URL).with_timeout(QUERY_TIMEOUT);
        let response = client.send_as_is(request, MAX_STATUS_SIZE).await;
        let response = response.map_err(|_| "the status service does not respond".to_owned())?;
        if response.status().is_success() {
            return Ok(());
        }
        let detail = serde_json::from_slice::<StatusBody>(response.body()).ok().and_then(|body| body.data.detail);
        let components: BTreeMap<String, Status> =
            detail.and_then(|detail| serde_json::from_value(detail).ok()).unwrap_or_default();
        let unhealthy = components.iter().filter(|(_, status)| !status.is_healthy()).map(|(name, _)| name.as_str());
        let unhealthy = unhealthy.filter(|name| !OPTIONAL_COMPONENTS.contains(name));
        Err(format!("the cluster is unhealthy ({})", unhealthy.collect::<Vec<_>>().join(", ")))
    }
}
