//! Looks up the API URLs of other hosts.

use async_trait::async_trait;
use flynn_discoverd_client::Client;
use flynn_host::HostResolver;
use flynn_types::discoverd::HOST_SERVICE;

/// Finds hosts by their registrations in discoverd.
pub(super) struct DiscoverdPeers(pub(super) Client);

#[async_trait]
impl HostResolver for DiscoverdPeers {
    async fn host_url(&self, id: &str) -> Result<Option<String>, String> {
        let hosts =
            self.0.instances(HOST_SERVICE).await.map_err(|err| format!("ask discoverd for host {id}: {err}"))?;
        let host = hosts.iter().find(|host| host.meta.get("id").is_some_and(|other| other == id));
        Ok(host.map(|host| format!("http://{}", host.addr)))
    }
}
