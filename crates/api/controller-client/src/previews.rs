//! Requests about the previews of an app.

use flynn_http_client::ClientError;
use flynn_types::preview::{NewPreview, Preview, PreviewApproval, PreviewSettings, Previews, StatusToken};
use http::Method;

use crate::Client;
use crate::client::optional;
use crate::commands::app_path;

impl Client {
    /// Returns `None` for an unknown app or an older cluster.
    pub async fn previews(&self, app: &str) -> Result<Option<Previews>, ClientError> {
        optional(self.http.get_json(&app_path(app, &["previews"])).await)
    }

    /// `None` turns previews off, and has all of them deleted.
    pub async fn set_preview_settings(&self, app: &str, settings: Option<&PreviewSettings>) -> Result<(), ClientError> {
        let method = if settings.is_some() { Method::PUT } else { Method::DELETE };
        self.http.put_json(method, &app_path(app, &["preview-settings"]), &settings).await
    }

    pub async fn set_status_token(&self, app: &str, token: &StatusToken) -> Result<(), ClientError> {
        self.http.put_json(Method::PUT, &app_path(app, &["preview-token"]), token).await
    }

    pub async fn refresh_seed(&self, app: &str) -> Result<(), ClientError> {
        self.http.send(Method::POST, &app_path(app, &["preview-seed"])).await
    }

    pub async fn create_preview(&self, app: &str, branch: &str) -> Result<Preview, ClientError> {
        self.http
            .send_json(Method::POST, &app_path(app, &["previews"]), &NewPreview { branch: branch.to_owned() })
            .await
    }

    pub async fn approve_preview(&self, app: &str, name: &str, commit: &str) -> Result<(), ClientError> {
        let approval = PreviewApproval { commit: commit.to_owned() };
        self.http.put_json(Method::PUT, &app_path(app, &["previews", name, "approval"]), &approval).await
    }

    pub async fn delete_preview(&self, app: &str, name: &str) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &app_path(app, &["previews", name])).await
    }
}
