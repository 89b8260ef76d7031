//! Requests about resources that live in database instances.

use std::time::Duration;

use bytes::Bytes;
use flynn_http_client::{ClientError, path_segment, with_query};
use flynn_types::controller::{Resource, ResourceReq};
use flynn_types::engine::{InstanceName, ResourceOptions, TenantId};
use futures_util::Stream;
use http::{HeaderMap, Method};

use crate::Client;

/// The controller may have to start servers, and to copy a whole database.
pub(crate) const COPY_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

impl Client {
    /// Like [`Self::add_resource`], for a dedicated instance, a cache or a copy.
    pub async fn add_resource_with(
        &self,
        app: &str,
        provider: &str,
        name: &str,
        options: &ResourceOptions,
    ) -> Result<Resource, ClientError> {
        let query = if name.is_empty() { String::new() } else { format!("?as={}", path_segment(name)) };
        let path = format!("/providers/{}/resources{query}", path_segment(provider));
        let config = (*options != ResourceOptions::default()).then(|| serde_json::json!(options));
        let request = ResourceReq { apps: vec![app.to_owned()], config };
        self.http.clone().with_timeout(COPY_TIMEOUT).send_json(Method::POST, &path, &request).await
    }

    /// Leaves out the instances that are still being created, that prove a backup, or whose only resource was deleted.
    pub async fn instances_in_use(&self) -> Result<Vec<InstanceName>, ClientError> {
        let apps = self.apps().await?;
        let mut names: Vec<_> =
            apps.iter().filter(|app| !app.release_id.is_empty()).filter_map(InstanceName::of).collect();
        if names.iter().any(|name| name.dedicated.is_some()) {
            let resources = self.all_resources().await?;
            let used: Vec<_> =
                resources.iter().filter_map(|it| TenantId::parse(&it.external_id)).map(|id| id.instance).collect();
            names.retain(|name| name.dedicated.is_none() || used.contains(name));
        }
        Ok(names)
    }

    /// Replaces the data of a resource. `options` describe its instance, in case the cluster lacks that.
    pub async fn restore_resource(
        &self,
        id: &str,
        options: &ResourceOptions,
        dump: impl Stream<Item = std::io::Result<Bytes>> + Send + 'static,
    ) -> Result<(), ClientError> {
        let path = with_query(&format!("/resources/{}/dump", path_segment(id)), options);
        self.http
            .clone()
            .with_stall_limit(COPY_TIMEOUT)
            .upload(Method::PUT, &path, &HeaderMap::new(), dump)
            .await
            .map(drop)
    }
}
