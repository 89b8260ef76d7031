//! Requests about the resources that are attached to an app.

use flynn_http_client::{ClientError, path_segment};
use flynn_types::controller::{Resource, ResourceAttachment};
use http::Method;

use crate::Client;
use crate::client::optional;
use crate::commands::app_path;

impl Client {
    /// Returns `None` for an older cluster, in which clients put the variables of resources into releases.
    pub async fn attachments(&self, app: &str) -> Result<Option<Vec<ResourceAttachment>>, ClientError> {
        optional(self.http.get_json(&app_path(app, &["attachments"])).await)
    }

    /// Provisions a resource and attaches it. With an empty name, the controller decides.
    pub async fn add_resource(&self, app: &str, provider: &str, name: &str) -> Result<Resource, ClientError> {
        self.add_resource_with(app, provider, name, &Default::default()).await
    }

    /// Attaches a resource, or changes its attachment. An empty name leaves the name as it is.
    pub async fn attach_resource(
        &self,
        app: &str,
        resource: &Resource,
        name: &str,
        promote: bool,
    ) -> Result<(), ClientError> {
        self.http
            .send(Method::PUT, &format!("{}?as={}&main={promote}", link_path(app, resource), path_segment(name)))
            .await
    }

    pub async fn detach_resource(&self, app: &str, resource: &Resource) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &link_path(app, resource)).await
    }

    pub async fn all_resources(&self) -> Result<Vec<Resource>, ClientError> {
        self.http.get_json("/resources").await
    }
}

fn link_path(app: &str, resource: &Resource) -> String {
    format!(
        "/providers/{}/resources/{}{}",
        path_segment(&resource.provider_id),
        path_segment(&resource.id),
        app_path(app, &[])
    )
}
