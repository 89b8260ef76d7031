//! Receives messages from the log muxes of hosts.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use flynn_identity::{Allow, Identities};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, info, warn};

use crate::frames::{self, FrameError};
use crate::message::{Message, ParseError};
use crate::store::Store;

/// Each host has one connection. Further ones wait in the listener's backlog.
const MAX_CONNECTIONS: usize = 4096;
/// Larger than the longest frame.
const READ_BUFFER_BYTES: usize = 64 * 1024;
/// Idle hosts send nothing, so TCP keep-alive detects dead ones.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(60);

/// Receives messages until `stop` is cancelled.
pub(crate) async fn listen(listener: TcpListener, store: Arc<Store>, identities: Identities, stop: CancellationToken) {
    let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let tasks = TaskTracker::new();
    let accepting = async {
        loop {
            let Ok(slot) = Arc::clone(&slots).acquire_owned().await else { return };
            let (stream, peer) = flynn_tasks::accept("syslog", || listener.accept()).await;
            let connection = connection(stream, peer, Arc::clone(&store), identities.clone());
            let stop = stop.clone();
            tasks.spawn(async move {
                stop.run_until_cancelled(connection).await;
                drop(slot);
            });
        }
    };
    stop.run_until_cancelled(accepting).await;
    tasks.close();
    tasks.wait().await;
}

async fn connection(stream: TcpStream, peer: SocketAddr, store: Arc<Store>, identities: Identities) {
    // A line names its app, so a job could write to the log of any other.
    if let Err(err) = identities.check(peer.ip(), Allow::Hosts).await {
        debug!(%peer, %err, "closing a connection");
        return;
    }
    debug!(%peer, "a host connected");
    // Without it, dead hosts keep their slots.
    let _ = SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEP_ALIVE_INTERVAL));
    match read(stream, peer, &store).await {
        Ok(()) => debug!(%peer, "a host disconnected"),
        Err(err) => info!(%peer, %err, "the log connection of a host failed"),
    }
}

async fn read(mut stream: impl AsyncRead + Unpin, peer: SocketAddr, store: &Store) -> io::Result<()> {
    let mut decoder = FrameDecoder::default();
    let mut has_warned = false;
    loop {
        let is_eof = decoder.fill(&mut stream).await?;
        let batch = decoder.decode();
        if let (Some(reason), false) = (batch.rejected, has_warned) {
            has_warned = true; // once for each connection
            warn!(%peer, %reason, "messages are rejected");
        }
        store.insert(batch.messages);
        match batch.frame_error {
            Some(err) => return Err(io::Error::new(io::ErrorKind::InvalidData, err)),
            None if is_eof => return Ok(()),
            None => {}
        }
    }
}

/// Decodes messages from a stream of frames.
#[derive(Debug, Default)]
pub(crate) struct FrameDecoder {
    buffer: BytesMut,
}

#[derive(Debug, Default)]
pub(crate) struct DecodedBatch {
    pub(crate) messages: Vec<Message>,
    /// The reason for the first rejected message.
    pub(crate) rejected: Option<ParseError>,
    /// The framing error after these messages.
    pub(crate) frame_error: Option<FrameError>,
}

impl FrameDecoder {
    pub(crate) fn extend(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Whether the last frame is cut off.
    pub(crate) fn has_partial_frame(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Reads more; returns whether the stream has ended.
    async fn fill(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> io::Result<bool> {
        self.buffer.reserve(READ_BUFFER_BYTES);
        Ok(stream.read_buf(&mut self.buffer).await? == 0)
    }

    /// Decodes all complete frames in the buffer.
    pub(crate) fn decode(&mut self) -> DecodedBatch {
        let mut batch = DecodedBatch::default();
        loop {
            match frames::next(&mut self.buffer).map(|frame| frame.map(|frame| Message::parse(&frame))) {
                Ok(Some(Ok(message))) => batch.messages.push(message),
                Ok(Some(Err(reason))) => batch.rejected = batch.rejected.or(Some(reason)),
                Ok(None) => return batch,
                Err(err) => return DecodedBatch { frame_error: Some(err), ..batch },
            }
        }
    }
}
