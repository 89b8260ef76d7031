//! Requests about the resources that are attached to an app.

use std::collections::BTreeMap;

use flynn_http_client::{ClientError, path_segment};
use flynn_types::controller::{Resource, ResourceAttachment};
use flynn_types::rotation::ReadOnlyCredentials;
use http::Method;

use crate::Client;
use crate::client::optional;
use crate::commands::app_path;
use crate::operations::if_supported;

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

    /// Returns the id of the resource that provides each variable, which is empty for a value of the user's. Returns `None` for an
    /// older controller.
    pub async fn variable_sources(&self, app: &str) -> Result<Option<BTreeMap<String, String>>, ClientError> {
        if_supported(self.http.get_json(&app_path(app, &["variable-sources"])).await)
    }

    /// Returns the variables of a database's read-only user, or `None` for an older controller.
    pub async fn read_only_user(&self, app: &str, id: &str) -> Result<Option<ReadOnlyCredentials>, ClientError> {
        if_supported(self.http.get_json(&app_path(app, &["resources", id, "read-only"])).await)
    }

    /// Creates a database's read-only user. An existing one keeps its password.
    pub async fn create_read_only_user(&self, app: &str, id: &str) -> Result<ReadOnlyCredentials, ClientError> {
        self.http.send_json(Method::PUT, &app_path(app, &["resources", id, "read-only"]), &()).await
    }

    pub async fn remove_read_only_user(&self, app: &str, id: &str) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &app_path(app, &["resources", id, "read-only"])).await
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
