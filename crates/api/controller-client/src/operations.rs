//! Requests that start, follow and cancel long operations.

use flynn_http_client::ClientError;
use flynn_types::error::ErrorCode;
use flynn_types::operation::{MoveTarget, Operation, RestorePoint};
use http::Method;

use crate::Client;
use crate::commands::app_path;

#[derive(serde::Serialize)]
struct RestoreRequest<'a> {
    #[serde(flatten)]
    point: &'a RestorePoint,
    #[serde(flatten)]
    target: MoveTarget,
}

impl Client {
    /// Returns the app's operations, newest first. Returns `None` for an unknown app, and for an older controller.
    pub async fn operations(&self, app: &str) -> Result<Option<Vec<Operation>>, ClientError> {
        if_supported(self.http.get_json(&app_path(app, &["operations"])).await)
    }

    /// Poll this to follow an operation. During an update, an older controller may answer with `None`.
    pub async fn operation(&self, app: &str, id: &str) -> Result<Option<Operation>, ClientError> {
        if_supported(self.http.get_json(&app_path(app, &["operations", id])).await)
    }

    /// Returns at once. The operation ends when the cluster has undone its steps.
    pub async fn cancel_operation(&self, app: &str, id: &str) -> Result<Operation, ClientError> {
        self.http.send_json(Method::DELETE, &app_path(app, &["operations", id]), &()).await
    }

    /// Starts to move a resource of the app. Returns `None` for an older controller, whose clients conduct moves themselves.
    pub async fn move_resource(
        &self,
        app: &str,
        resource_id: &str,
        target: MoveTarget,
    ) -> Result<Option<Operation>, ClientError> {
        let path = app_path(app, &["resources", resource_id, "move"]);
        if_supported(self.http.send_json(Method::POST, &path, &target).await)
    }

    /// Starts to switch the app to a copy of a resource's past. Returns `None` for an older controller.
    pub async fn start_resource_restore(
        &self,
        app: &str,
        resource_id: &str,
        point: &RestorePoint,
        target: MoveTarget,
    ) -> Result<Option<Operation>, ClientError> {
        let path = app_path(app, &["resources", resource_id, "restore"]);
        if_supported(self.http.send_json(Method::POST, &path, &RestoreRequest { point, target }).await)
    }

    /// Starts to give a database a new password. Returns `None` for an older controller.
    pub async fn rotate_resource(
        &self,
        app: &str,
        resource_id: &str,
        is_immediate: bool,
    ) -> Result<Option<Operation>, ClientError> {
        let path = format!("{}?immediate={is_immediate}", app_path(app, &["resources", resource_id, "rotate"]));
        if_supported(self.http.send_json(Method::POST, &path, &()).await)
    }
}

/// An unknown operation or resource stays an error: its response has the code `object_not_found`.
pub(crate) fn if_supported<T>(response: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match response {
        Err(ClientError::Status { status: 404, error }) if error.code == ErrorCode::NotFound => Ok(None),
        other => other.map(Some),
    }
}
