//! Requests of the operations that move or give up data.

use std::time::Duration;

use flynn_http_client::{ClientError, path_segment};
use flynn_types::inventory::DataRecords;
use http::Method;

use crate::Client;
use crate::client::optional;

/// The controller first waits for the jobs of the instance to stop.
const GIVE_UP_TIMEOUT: Duration = Duration::from_secs(180);

impl Client {
    /// Returns `None` if the controller is of an earlier version.
    pub async fn data_records(&self) -> Result<Option<DataRecords>, ClientError> {
        optional(self.http.get_json("/inventory").await)
    }

    /// Like [`Self::decommission_volume`], but also works for the volume of a deleted app.
    pub async fn decommission_any_volume(&self, app: &str, id: &str) -> Result<(), ClientError> {
        match self.http.send(Method::PUT, &format!("/volumes/{}/decommission", path_segment(id))).await {
            Err(err) if err.is_not_found() => self.decommission_volume(app, id).await.map(drop),
            result => result,
        }
    }

    /// Replaces a shared instance whose data is lost by an empty one. Does not wait until that takes writes.
    pub async fn give_up_instance(&self, name: &str) -> Result<(), ClientError> {
        let path = format!("/instances/{}/give-up", path_segment(name));
        self.http.clone().with_timeout(GIVE_UP_TIMEOUT).send(Method::POST, &path).await
    }
}
