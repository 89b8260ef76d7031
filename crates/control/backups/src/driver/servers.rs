//! The requests to the peers of database servers.

use std::io::Result;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use flynn_backup_plan::logs::{Archived, Servers};
use flynn_destination::streams::{self, Chunks};
use flynn_instances::request_error;
use flynn_sirenia_client::Client as PeerClient;
use flynn_types::backup::LogMark;
use flynn_types::engine::{Engine, InstanceName};
use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _};
use tracing::debug;

use super::LogDriver;
use crate::location;

#[async_trait]
impl Servers for LogDriver {
    type Primary = PeerClient;

    fn overwrites_dropped_log(&self, instance: &str) -> bool {
        InstanceName::parse(instance).is_none_or(|name| *name.engine != Engine::MARIADB)
    }

    async fn primary(&self, instance: &str) -> Result<PeerClient> {
        Ok(flynn_instances::primary(&self.api, instance).await?)
    }

    async fn mark(&self, primary: &PeerClient) -> Result<LogMark> {
        Ok(primary.mark_log().await.map_err(request_error)?)
    }

    async fn continues(&self, primary: &PeerClient, last: &Archived) -> Result<bool> {
        Ok(primary.continues_log(&last.origin, last.position).await.map_err(request_error)?)
    }

    async fn piece_end(&self, primary: &PeerClient, start: u64, end: u64) -> Result<u64> {
        Ok(primary.piece_end(start, end).await.map_err(request_error)?)
    }

    async fn upload_piece(&self, primary: &PeerClient, start: u64, piece: &Archived) -> Result<u64> {
        let log = primary.read_log(start, piece.position).await.map_err(request_error)?;
        self.upload(piece, streams::from_body(log.bytes), 0).await
    }

    async fn upload_base(&self, primary: &PeerClient, base: &Archived) -> Result<u64> {
        let expected_bytes = location::used_bytes(&self.api).await?;
        let copy = primary.base_copy().await.map_err(request_error)?;
        self.upload(base, streams::from_body(copy.bytes), expected_bytes).await
    }

    async fn hold_log(&self, instance: &str, position: Option<u64>) {
        let Some(discoverd) = self.api.discoverd() else { return };
        let Ok(peers) = discoverd.instances(instance).await else { return };

        let peers: Vec<_> = peers.iter().filter_map(|peer| PeerClient::of(peer).ok()).collect();
        let requests: Vec<_> = peers.iter().map(|peer| peer.hold_log(position)).collect();
        for answer in join_all(requests).await {
            if let Err(err) = answer {
                debug!(instance, %err, "cannot ask a peer to keep its log");
            }
        }
    }
}

impl LogDriver {
    /// Returns the size before compression.
    async fn upload(&self, archived: &Archived, content: Chunks, expected_bytes: u64) -> Result<u64> {
        let size_bytes = Arc::new(AtomicU64::new(0));
        let counter = size_bytes.clone();
        let content = content.inspect_ok(move |chunk| {
            counter.fetch_add(chunk.len() as u64, Ordering::Relaxed);
        });

        self.bucket.write(&archived.object_name(), streams::compress(content.boxed()), expected_bytes).await?;
        Ok(size_bytes.load(Ordering::Relaxed))
    }
}
