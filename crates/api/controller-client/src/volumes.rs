//! Requests that change the volumes of an app.

use std::path::Path;
use std::time::Duration;

use flynn_http_client::{ClientError, path_segment};
use flynn_types::controller::{Volume, VolumeMount, VolumeSnapshot};
use http::Method;

use crate::Client;
use crate::client::optional;
use crate::commands::app_path;

const COPY_TIMEOUT: Duration = Duration::from_secs(3600);

impl Client {
    /// An older cluster has none.
    pub async fn volume_mounts(&self, app: &str) -> Result<Vec<VolumeMount>, ClientError> {
        optional(self.http.get_json(&app_path(app, &["volume-mounts"])).await).map(Option::unwrap_or_default)
    }

    /// Returns a warning for each `VOLUME` of an image at which the process type has no volume.
    pub async fn missing_volume_warnings(&self, app: &str, job_type: &str, paths: &[String]) -> Vec<String> {
        if paths.is_empty() {
            return Vec::new();
        }
        let mounts = self.volume_mounts(app).await.unwrap_or_default();
        let mut mounted: Vec<_> = mounts.into_iter().filter(|it| it.job_type == job_type).map(|it| it.path).collect();
        let process = self.current_release(app).await.unwrap_or_default().processes.remove(job_type);
        mounted.extend(process.unwrap_or_default().volumes.into_iter().map(|volume| volume.path));

        let mut warnings = Vec::new();
        for path in paths.iter().filter(|path| !mounted.iter().any(|mount| Path::new(path).starts_with(mount))) {
            let path = path.escape_debug();
            warnings.push(format!("Files in the VOLUME {path} are lost with each restart. To keep them: flynn volume add {job_type} {path}"));
        }
        warnings
    }

    /// Adds a mount, or resizes its volumes. Jobs get a new mount with their next start.
    pub async fn put_volume_mount(&self, app: &str, mount: &VolumeMount) -> Result<(), ClientError> {
        self.http.put_json(Method::PUT, &app_path(app, &["volume-mounts"]), mount).await
    }

    pub async fn delete_volume_mount(&self, app: &str, job_type: &str, path: &str) -> Result<(), ClientError> {
        let url = format!("{}?path={}", app_path(app, &["volume-mounts", job_type]), path_segment(path));
        self.http.send(Method::DELETE, &url).await
    }

    /// Attaches a volume to the job with this number, and detaches the volume that the job had.
    pub async fn attach_volume(&self, app: &str, volume: &str, number: u32) -> Result<Volume, ClientError> {
        self.http.send_json(Method::PUT, &app_path(app, &["volumes", volume, "number", &number.to_string()]), &()).await
    }

    /// Deletes a snapshot, or a volume with its snapshots.
    pub async fn delete_volume(&self, app: &str, id: &str) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &app_path(app, &["volumes", id])).await
    }

    pub async fn volume_snapshots(&self, app: &str) -> Result<Vec<VolumeSnapshot>, ClientError> {
        self.http.get_json(&app_path(app, &["snapshots"])).await
    }

    pub async fn snapshot_volume(&self, app: &str, volume: &str) -> Result<VolumeSnapshot, ClientError> {
        let http = self.http.clone().with_timeout(COPY_TIMEOUT);
        http.send_json(Method::POST, &app_path(app, &["volumes", volume, "snapshots"]), &()).await
    }

    /// Creates a detached volume with the snapshot's content.
    pub async fn copy_snapshot(&self, app: &str, snapshot: &str) -> Result<Volume, ClientError> {
        let http = self.http.clone().with_timeout(COPY_TIMEOUT);
        http.send_json(Method::POST, &app_path(app, &["snapshots", snapshot, "copy"]), &()).await
    }
}
