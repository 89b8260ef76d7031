//! Requests that undo a deletion, or make it final.

use flynn_http_client::{ClientError, path_segment};
use flynn_types::deleted::{DeletedObject, Undeleted};
use http::Method;

use crate::Client;
use crate::client::optional;

impl Client {
    /// Newest first. An older cluster has none.
    pub async fn deleted_objects(&self) -> Result<Vec<DeletedObject>, ClientError> {
        optional(self.http.get_json("/deleted").await).map(Option::unwrap_or_default)
    }

    /// With an empty name, the app or the attachment keeps its own.
    pub async fn undelete(&self, id: &str, name: &str) -> Result<Undeleted, ClientError> {
        self.http
            .send_json(Method::POST, &format!("/deleted/{}?as={}", path_segment(id), path_segment(name)), &())
            .await
    }

    /// Like [`Self::undelete`], for an app whose own team was deleted.
    pub async fn undelete_into_team(&self, id: &str, name: &str, team: &str) -> Result<Undeleted, ClientError> {
        let [id, name, team] = [id, name, team].map(path_segment);
        self.http.send_json(Method::POST, &format!("/deleted/{id}?as={name}&team={team}"), &()).await
    }

    /// Deletes the data of a deleted app or resource. Returns `false` if the cluster has not kept any.
    pub async fn purge(&self, id: &str) -> Result<bool, ClientError> {
        self.delete(&format!("/deleted/{}", path_segment(id))).await
    }

    /// Starts a deletion that cannot be undone.
    pub async fn purge_app(&self, app: &str) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &format!("/apps/{}?purge=true", path_segment(app))).await
    }
}
