//! The client for the volumes of other blob store instances.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use flynn_http::{Client, ClientError};
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, stream};
use http::Method;
use http::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::rows::Volume;
use crate::error::Error;

/// The prefix of the peer API. The volume's id and the blob's id follow it.
pub(crate) const PATH: &str = "/.well-known/volumes/{volume}/{content}";
/// A peer that takes no more bytes for this long has failed.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a peer may take to sync an upload to disk.
const FINISH_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a peer may take to send the response headers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a download from a peer may stall.
const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// Uploads to peers must outlast our own clients, which may stall for a minute.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(120);
/// Chunks queued per upload.
const QUEUE_CAPACITY: usize = 4;

/// A client of all peers. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Peers {
    reads: Client,
    writes: Client,
}

/// An upload to a peer. Dropping it before [`Upload::finish`] makes the peer discard the data.
#[derive(Debug)]
pub(super) struct Upload {
    host: String,
    size: u64,
    chunks: mpsc::Sender<UploadMessage>,
    response: AbortOnDropHandle<Result<Bytes, ClientError>>,
}

#[derive(Debug)]
enum UploadMessage {
    Chunk(Bytes),
    End,
}

/// A download from a peer. It resumes from the next replica after a failure.
pub(crate) struct Reader {
    peers: Peers,
    object: Uuid,
    holders: Vec<Volume>,
    /// Index of the next holder to try.
    next: usize,
    source: Option<BoxStream<'static, Result<Bytes, ClientError>>>,
    position: u64,
    /// Received but unread bytes.
    buffered: Bytes,
}

impl Peers {
    pub(crate) fn new() -> Self {
        // Each request names its server.
        let client = Client::new("http://blobstore.discoverd").with_timeout(RESPONSE_TIMEOUT);
        Self { reads: client.clone().with_stall_limit(READ_TIMEOUT), writes: client.with_stall_limit(CLIENT_TIMEOUT) }
    }

    /// Starts an upload.
    pub(super) fn upload(&self, volume: &Volume, object: Uuid) -> Upload {
        let (chunks, source) = mpsc::channel(QUEUE_CAPACITY);
        let body = stream::unfold(Some(source), |source| async {
            let mut source: mpsc::Receiver<UploadMessage> = source?;
            match source.recv().await {
                Some(UploadMessage::Chunk(chunk)) => Some((Ok(chunk), Some(source))),
                Some(UploadMessage::End) => None,
                // The writer was dropped. Without an error, the peer would accept the truncated blob.
                None => Some((Err(io::Error::from(io::ErrorKind::ConnectionAborted)), None)),
            }
        });
        let client = self.writes.clone();
        let url = url(volume, object);
        let headers = headers(volume);
        let response = tokio::spawn(async move { client.upload(Method::PUT, &url, &headers, body).await });
        Upload { host: volume.host.clone(), size: 0, chunks, response: AbortOnDropHandle::new(response) }
    }

    /// Asks a peer to copy a blob from the other replicas. Returns its size.
    pub(super) async fn restore(&self, volume: &Volume, object: Uuid) -> Result<u64, Error> {
        let sent = self.writes.upload(Method::POST, &url(volume, object), &headers(volume), stream::empty()).await;
        size(&volume.host, &sent.map_err(|err| peer_error(&volume.host, err))?)
    }

    /// Opens a blob that these volumes have.
    pub(crate) async fn read(&self, object: Uuid, holders: Vec<Volume>) -> Result<Reader, Error> {
        let mut reader =
            Reader { peers: self.clone(), object, holders, next: 0, source: None, position: 0, buffered: Bytes::new() };
        reader.open(0).await?;
        Ok(reader)
    }
}

impl Upload {
    pub(super) async fn write(&mut self, chunk: Bytes) -> Result<(), Error> {
        let length = chunk.len() as u64;
        match tokio::time::timeout(WRITE_TIMEOUT, self.chunks.send(UploadMessage::Chunk(chunk))).await {
            Ok(Ok(())) => {
                self.size += length;
                Ok(())
            }
            // The peer responded early or closed the connection.
            Ok(Err(_)) => {
                Err(self.wait_for_response().await.err().unwrap_or_else(|| self.timeout_error(WRITE_TIMEOUT)))
            }
            Err(_) => Err(self.timeout_error(WRITE_TIMEOUT)),
        }
    }

    /// Waits until the blob is on the peer's disk.
    pub(super) async fn finish(mut self) -> Result<(), Error> {
        // Fails if the request has already finished; the next line gets its result.
        let _ = self.chunks.send(UploadMessage::End).await;
        let stored = self.wait_for_response().await?;
        if stored == self.size { Ok(()) } else { Err(Error::Truncated { host: self.host, size: self.size, stored }) }
    }

    async fn wait_for_response(&mut self) -> Result<u64, Error> {
        match tokio::time::timeout(FINISH_TIMEOUT, &mut self.response).await {
            Ok(Ok(response)) => size(&self.host, &response.map_err(|err| peer_error(&self.host, err))?),
            Ok(Err(err)) => Err(Error::Task(io::Error::other(err))),
            Err(_) => Err(self.timeout_error(FINISH_TIMEOUT)),
        }
    }

    fn timeout_error(&self, after: Duration) -> Error {
        peer_error(&self.host, ClientError::Timeout { url: self.host.clone(), after })
    }
}

impl Reader {
    /// Reads up to `length` bytes; empty only at the end. Sequential reads are fast.
    pub(crate) async fn read(&mut self, offset: u64, length: usize) -> Result<Bytes, Error> {
        if offset != self.position {
            // A seek is not a failure, so use the same holder again.
            self.next = self.next.saturating_sub(1);
            self.open(offset).await?;
        }
        while self.buffered.is_empty() {
            let Some(source) = &mut self.source else { return Ok(Bytes::new()) };
            match source.next().await {
                Some(Ok(bytes)) => self.buffered = bytes,
                Some(Err(err)) => {
                    tracing::info!(object = %self.object, %err, "download from a peer failed: trying the next replica");
                    self.open(self.position).await?;
                }
                None => self.source = None,
            }
        }
        let chunk = self.buffered.split_to(length.min(self.buffered.len()));
        self.position += chunk.len() as u64;
        Ok(chunk)
    }

    /// Starts a download at `offset` from the next holder that responds.
    async fn open(&mut self, offset: u64) -> Result<(), Error> {
        let mut last_error = None;
        while let Some(volume) = self.holders.get(self.next) {
            self.next += 1;
            let url = format!("{}?from={offset}", url(volume, self.object));
            match self.peers.reads.open(&url, &headers(volume)).await {
                Ok(download) => {
                    (self.source, self.position, self.buffered) = (Some(download.bytes), offset, Bytes::new());
                    return Ok(());
                }
                Err(err) => last_error = Some(peer_error(&volume.host, err)),
            }
        }
        Err(last_error.unwrap_or(Error::Unreachable { object: self.object }))
    }
}

fn url(volume: &Volume, object: Uuid) -> String {
    let path = PATH.replace("{volume}", &volume.id.to_string()).replace("{content}", &object.to_string());
    format!("http://{}{path}", volume.address)
}

fn headers(volume: &Volume) -> HeaderMap {
    let key = HeaderValue::from_str(&format!("Bearer {}", volume.key.expose()));
    key.into_iter().map(|key| (AUTHORIZATION, key)).collect()
}

fn peer_error(host: &str, source: ClientError) -> Error {
    Error::Peer { host: host.to_owned(), source }
}

/// Parses the number of bytes that a peer reports as written.
fn size(host: &str, response: &Bytes) -> Result<u64, Error> {
    let size = std::str::from_utf8(response).ok().and_then(|text| text.trim().parse().ok());
    let invalid = || ClientError::Decode { url: host.to_owned(), reason: "the response is not a size".to_owned() };
    size.ok_or_else(|| peer_error(host, invalid()))
}
