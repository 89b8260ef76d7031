//! Requests for the files of volumes, and for the backups that a host keeps.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use flynn_http_client::{ClientError, Download, path_segment};
use futures_util::Stream;
use http::{HeaderMap, Method};

use crate::Client;

/// A backup pauses while a host lists millions of files, or a database waits for a lock.
const STALL_TIMEOUT: Duration = Duration::from_secs(3600);

fn files_path(volume: &str) -> String {
    format!("/storage/volumes/{}/files", path_segment(volume))
}

fn backup_path(id: &str) -> String {
    format!("/storage/backups/{}", path_segment(id))
}

impl Client {
    fn for_transfer(&self) -> flynn_http_client::Client {
        self.http.clone().with_stall_limit(STALL_TIMEOUT)
    }

    pub async fn export_volume(&self, id: &str) -> Result<Download, ClientError> {
        self.for_transfer().open(&files_path(id), &HeaderMap::new()).await
    }

    /// Like [`Client::export_volume`], but the request or its stream fails unless all files are from one moment.
    pub async fn export_volume_exactly(&self, id: &str) -> Result<Download, ClientError> {
        self.for_transfer().open(&format!("{}?exact=true", files_path(id)), &HeaderMap::new()).await
    }

    /// Like the two exports above, but as a tar file. An older host ignores the request for that format.
    pub async fn export_volume_as_tar(&self, id: &str, is_exact: bool) -> Result<Download, ClientError> {
        self.for_transfer().open(&format!("{}?tar=true&exact={is_exact}", files_path(id)), &HeaderMap::new()).await
    }

    /// Returns the room that a volume's files take. Fails for an older host.
    pub async fn volume_used_bytes(&self, id: &str) -> Result<u64, ClientError> {
        let http = self.http.clone().with_timeout(STALL_TIMEOUT);
        http.get_json(&format!("/storage/volumes/{}/used-bytes", path_segment(id))).await
    }

    /// Fills a new volume.
    pub async fn import_volume(
        &self,
        id: &str,
        files: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<(), ClientError> {
        self.for_transfer().upload(Method::PUT, &files_path(id), &HeaderMap::new(), files).await.map(drop)
    }

    /// Returns the size that one more backup may have.
    pub async fn room_for_backup(&self) -> Result<u64, ClientError> {
        self.http.get_json("/storage/backups").await
    }

    pub async fn store_backup(
        &self,
        id: &str,
        archive: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<(), ClientError> {
        self.for_transfer().upload(Method::PUT, &backup_path(id), &HeaderMap::new(), archive).await.map(drop)
    }

    pub async fn read_backup(&self, id: &str) -> Result<Download, ClientError> {
        self.for_transfer().open(&backup_path(id), &HeaderMap::new()).await
    }

    pub async fn delete_backup(&self, id: &str) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &backup_path(id)).await
    }
}
