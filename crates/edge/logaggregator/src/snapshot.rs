//! Loads the leader's messages at startup.
//!
//! A snapshot consists of the same frames that hosts send, so every version can read it.

use std::time::Duration;

use flynn_discoverd_client::DiscoverdError;
use flynn_http::{Client, ClientError};
use futures_util::StreamExt as _;
use http::HeaderMap;
use tracing::{info, warn};

use crate::frames::FrameError;
use crate::ingest::FrameDecoder;
use crate::serve::{Config, Discovery};
use crate::store::Store;

/// How long the download may stall.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
enum SnapshotError {
    #[error("ask discoverd for the leader")]
    Discoverd(#[from] DiscoverdError),
    #[error("read its snapshot")]
    Read(#[from] ClientError),
    #[error("its snapshot has an unknown format: {0}")]
    Frame(#[from] FrameError),
    #[error("its snapshot is cut off")]
    Truncated,
    #[error("its snapshot takes longer than {0:?}")]
    Timeout(Duration),
}

/// Fills the store with all of the leader's messages, or leaves it empty. In that case hosts replay their log files.
pub(crate) async fn load(config: &Config, discovery: &Discovery, store: &Store) {
    let loading = tokio::time::timeout(config.snapshot_timeout, load_from_leader(config, discovery, store));
    match loading.await.unwrap_or(Err(SnapshotError::Timeout(config.snapshot_timeout))) {
        Ok(None) => info!("no other log aggregator is running: hosts replay their logs"),
        Ok(Some((leader, messages))) => info!(leader, messages, "loaded the leader's snapshot"),
        Err(err) => {
            // With a partial snapshot, hosts would skip the messages of channels that had not arrived yet.
            store.clear();
            let reason = flynn_types::error::with_causes(&err);
            warn!(reason, "cannot load the leader's snapshot: hosts replay their logs");
        }
    }
}

async fn load_from_leader(
    config: &Config,
    discovery: &Discovery,
    store: &Store,
) -> Result<Option<(String, usize)>, SnapshotError> {
    let leader = discovery.client.leader(&config.service).await?;
    // A leader at our own address is this instance's predecessor.
    let Some(leader) = leader.filter(|leader| leader.addr != discovery.instance.addr) else { return Ok(None) };
    let Some((host, _)) = leader.addr.rsplit_once(':') else { return Ok(None) };
    let client = Client::new(&format!("http://{host}:{}", config.peer_api_port)).with_stall_limit(IDLE_TIMEOUT);
    let mut download = client.open("/snapshot", &HeaderMap::new()).await?;
    let mut decoder = FrameDecoder::default();
    let mut messages = 0;
    while let Some(bytes) = download.bytes.next().await {
        decoder.extend(&bytes?);
        let batch = decoder.decode();
        if let Some(err) = batch.frame_error {
            return Err(err.into());
        }
        messages += batch.messages.len();
        store.insert(batch.messages);
    }
    if decoder.has_partial_frame() { Err(SnapshotError::Truncated) } else { Ok(Some((leader.addr, messages))) }
}
