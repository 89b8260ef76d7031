//! Asking other instances of the blob store for what is on their volumes.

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

/// Where an instance answers its peers; behind it come the volume and the content.
pub(crate) const PATH: &str = "/.well-known/volumes";
/// A peer that takes no more bytes for this long has failed.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);
/// Longest wait until what was sent is on the peer's disk.
const FINISH_TIMEOUT: Duration = Duration::from_secs(60);
/// Longest wait for the beginning of an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest silence of a peer that sends a content.
const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// Clients that upload may be silent for a minute.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(120);
/// Pieces on their way to a peer.
const WAITING: usize = 4;

/// A client of all peers. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Peers {
    reads: Client,
    writes: Client,
}

/// A content on its way to a peer; without [`Upload::finish`], nothing of it stays there.
#[derive(Debug)]
pub(super) struct Upload {
    host: String,
    size: u64,
    pieces: mpsc::Sender<Sent>,
    answer: AbortOnDropHandle<Result<Bytes, ClientError>>,
}

#[derive(Debug)]
enum Sent {
    Piece(Bytes),
    End,
}

/// A content that comes from a peer, and from another one when that fails.
pub(crate) struct Reading {
    peers: Peers,
    object: Uuid,
    holders: Vec<Volume>,
    /// The holder that is asked next: all before it have failed.
    next: usize,
    coming: Option<BoxStream<'static, Result<Bytes, ClientError>>>,
    position: u64,
    /// What has come and was not asked for yet.
    here: Bytes,
}

impl Peers {
    pub(crate) fn new() -> Self {
        // Each request names its server.
        let client = Client::new("http://blobstore.discoverd").with_timeout(ANSWER_TIMEOUT);
        Self { reads: client.clone().with_stall_limit(READ_TIMEOUT), writes: client.with_stall_limit(CLIENT_TIMEOUT) }
    }

    /// Begins to send a content.
    pub(super) fn upload(&self, volume: &Volume, object: Uuid) -> Upload {
        let (pieces, coming) = mpsc::channel(WAITING);
        let body = stream::unfold(Some(coming), |coming| async {
            let mut coming: mpsc::Receiver<Sent> = coming?;
            match coming.recv().await {
                Some(Sent::Piece(piece)) => Some((Ok(piece), Some(coming))),
                Some(Sent::End) => None,
                // Who wrote has gone. Without an error the peer would take this for all of it.
                None => Some((Err(io::Error::from(io::ErrorKind::ConnectionAborted)), None)),
            }
        });
        let (client, url, headers) = (self.writes.clone(), url(volume, object), headers(volume));
        let answer = tokio::spawn(async move { client.upload(Method::PUT, &url, &headers, body).await });
        Upload { host: volume.host.clone(), size: 0, pieces, answer: AbortOnDropHandle::new(answer) }
    }

    /// Has a peer get a content from others. Returns its size.
    pub(super) async fn restore(&self, volume: &Volume, object: Uuid) -> Result<u64, Error> {
        let sent = self.writes.upload(Method::POST, &url(volume, object), &headers(volume), stream::empty()).await;
        size(&volume.host, &sent.map_err(|err| failed(&volume.host, err))?)
    }

    /// Opens a content that these volumes have.
    pub(crate) async fn read(&self, object: Uuid, holders: Vec<Volume>) -> Result<Reading, Error> {
        let mut reading =
            Reading { peers: self.clone(), object, holders, next: 0, coming: None, position: 0, here: Bytes::new() };
        reading.open(0).await?;
        Ok(reading)
    }
}

impl Upload {
    pub(super) async fn write(&mut self, piece: Bytes) -> Result<(), Error> {
        let length = piece.len() as u64;
        match tokio::time::timeout(WRITE_TIMEOUT, self.pieces.send(Sent::Piece(piece))).await {
            Ok(Ok(())) => {
                self.size += length;
                Ok(())
            }
            // It has answered before the end, or broken off.
            Ok(Err(_)) => Err(self.answered().await.err().unwrap_or_else(|| self.silent(WRITE_TIMEOUT))),
            Err(_) => Err(self.silent(WRITE_TIMEOUT)),
        }
    }

    /// Waits until the content is on the peer's disk.
    pub(super) async fn finish(mut self) -> Result<(), Error> {
        // One that has answered already is asked below.
        let _ = self.pieces.send(Sent::End).await;
        let stored = self.answered().await?;
        if stored == self.size { Ok(()) } else { Err(Error::Cut { host: self.host, size: self.size, stored }) }
    }

    async fn answered(&mut self) -> Result<u64, Error> {
        match tokio::time::timeout(FINISH_TIMEOUT, &mut self.answer).await {
            Ok(Ok(answer)) => size(&self.host, &answer.map_err(|err| failed(&self.host, err))?),
            Ok(Err(err)) => Err(Error::Measure(err)),
            Err(_) => Err(self.silent(FINISH_TIMEOUT)),
        }
    }

    fn silent(&self, after: Duration) -> Error {
        failed(&self.host, ClientError::Timeout { url: self.host.clone(), after })
    }
}

impl Reading {
    /// Up to `length` bytes; none only at the end. Quick when offsets follow each other.
    pub(crate) async fn read(&mut self, offset: u64, length: usize) -> Result<Bytes, Error> {
        if offset != self.position {
            // Nothing has failed: the same holder has this part, too.
            self.next = self.next.saturating_sub(1);
            self.open(offset).await?;
        }
        while self.here.is_empty() {
            let Some(coming) = &mut self.coming else { return Ok(Bytes::new()) };
            match coming.next().await {
                Some(Ok(bytes)) => self.here = bytes,
                Some(Err(err)) => {
                    tracing::info!(object = %self.object, %err, "a content is read on from another host");
                    self.open(self.position).await?;
                }
                None => self.coming = None,
            }
        }
        let piece = self.here.split_to(length.min(self.here.len()));
        self.position += piece.len() as u64;
        Ok(piece)
    }

    /// Asks the next holder that answers for all from `offset` on.
    async fn open(&mut self, offset: u64) -> Result<(), Error> {
        let mut last = None;
        while let Some(volume) = self.holders.get(self.next) {
            self.next += 1;
            let url = format!("{}?from={offset}", url(volume, self.object));
            match self.peers.reads.open(&url, &headers(volume)).await {
                Ok(download) => {
                    (self.coming, self.position, self.here) = (Some(download.bytes), offset, Bytes::new());
                    return Ok(());
                }
                Err(err) => last = Some(failed(&volume.host, err)),
            }
        }
        Err(last.unwrap_or(Error::Unreachable { object: self.object }))
    }
}

fn url(volume: &Volume, object: Uuid) -> String {
    format!("http://{}{PATH}/{}/{object}", volume.address, volume.id)
}

fn headers(volume: &Volume) -> HeaderMap {
    let key = HeaderValue::from_str(&format!("Bearer {}", volume.key));
    key.into_iter().map(|key| (AUTHORIZATION, key)).collect()
}

fn failed(host: &str, source: ClientError) -> Error {
    Error::Peer { host: host.to_owned(), source }
}

/// What a peer says that it has written.
fn size(host: &str, answer: &Bytes) -> Result<u64, Error> {
    let size = std::str::from_utf8(answer).ok().and_then(|text| text.trim().parse().ok());
    let wrong = || ClientError::Decode { url: host.to_owned(), reason: "it tells no size".to_owned() };
    size.ok_or_else(|| failed(host, wrong()))
}
