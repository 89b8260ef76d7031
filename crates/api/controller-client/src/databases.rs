//! Requests about databases: the usage and the limits of an app's, and the encryption of the controller's.

use flynn_http_client::{ClientError, path_segment};
use flynn_types::controller::{Formation, Resource};
use flynn_types::database::{DatabaseLimits, DatabaseUsage};
use http::Method;

use crate::Client;

impl Client {
    /// Sets a formation that the controller would refuse, such as that of a database with fewer peers.
    pub async fn force_formation(&self, formation: &Formation) -> Result<Formation, ClientError> {
        let path = format!(
            "/apps/{}/formations/{}?force=true",
            path_segment(&formation.app_id),
            path_segment(&formation.release_id)
        );
        self.http.send_json(Method::PUT, &path, formation).await
    }

    /// Starts the deletion of an app, even if the app is a part of the platform.
    pub async fn force_delete_app(&self, app: &str) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &format!("/apps/{}?force=true", path_segment(app))).await
    }

    /// Returns the id of the key with which the controller has last encrypted all stored secrets.
    pub async fn encryption_key_id(&self) -> Result<Option<String>, ClientError> {
        self.http.get_json("/cluster/encryption-key-id").await
    }

    pub async fn database_usage(&self, app: &str, resource: &str) -> Result<DatabaseUsage, ClientError> {
        self.http.get_json(&format!("/apps/{}/resources/{}/usage", path_segment(app), path_segment(resource))).await
    }

    /// Replaces the database's own limits. Safe to repeat.
    pub async fn set_database_limits(
        &self,
        resource: &Resource,
        limits: &DatabaseLimits,
    ) -> Result<DatabaseUsage, ClientError> {
        let path = format!(
            "/providers/{}/resources/{}/limits",
            path_segment(&resource.provider_id),
            path_segment(&resource.id)
        );
        self.http.send_json(Method::PUT, &path, limits).await
    }
}
