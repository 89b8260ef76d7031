//! Reads request bodies in chunks and computes their checksums.

use std::io;
use std::time::Duration;

use aws_lc_rs::digest::Context;
use axum::body::{Body, BodyDataStream};
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt as _;
use http_body::Body as _;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::backend::CHUNK_SIZE;
use crate::digest::{Digest, HashAlgorithm};
use crate::error::Error;
use crate::files::Checksum;

/// How long an uploading client may stall.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Chunks that may wait to be hashed: about two MiB.
const HASH_QUEUE_CAPACITY: usize = 8;

/// Regroups a request body into chunks of about [`CHUNK_SIZE`] bytes.
pub(crate) struct ChunkedBody {
    body: BodyDataStream,
    length: u64,
    buffer: BytesMut,
    /// A large frame that follows `buffer`. It is returned without copying.
    large: Bytes,
    is_eof: bool,
}

impl ChunkedBody {
    pub(crate) fn new(body: Body) -> Self {
        let length = body.size_hint().lower();
        Self { body: body.into_data_stream(), length, buffer: BytesMut::new(), large: Bytes::new(), is_eof: false }
    }

    /// Returns the length that the client announced, or 0.
    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    /// Returns the next chunk, or `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        while !self.is_eof && self.large.is_empty() && self.buffer.len() < CHUNK_SIZE {
            let next = tokio::time::timeout(IDLE_TIMEOUT, self.body.next()).await;
            match next.map_err(|_| Error::ClientTimeout(IDLE_TIMEOUT.as_secs()))? {
                Some(Ok(bytes)) if bytes.len() >= CHUNK_SIZE / 2 => self.large = bytes,
                Some(Ok(bytes)) => self.buffer.extend_from_slice(&bytes),
                Some(Err(err)) => return Err(Error::Body(err)),
                None => self.is_eof = true,
            }
        }
        let chunk = if self.buffer.is_empty() { std::mem::take(&mut self.large) } else { self.buffer.split().freeze() };
        Ok(Some(chunk).filter(|chunk| !chunk.is_empty()))
    }
}

/// Computes the size and digest of a stream.
#[derive(Clone)]
pub(crate) struct Hasher {
    hash: HashAlgorithm,
    digest: Context,
    size: u64,
}

impl Hasher {
    pub(crate) fn new(hash: HashAlgorithm) -> Self {
        Self { hash, digest: Context::new(hash.algorithm()), size: 0 }
    }

    pub(crate) fn add(&mut self, chunk: &[u8]) {
        self.digest.update(chunk);
        self.size += chunk.len() as u64;
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    pub(crate) fn finish(self) -> Checksum {
        let digest = Digest { hash: self.hash, bytes: self.digest.finish().as_ref().to_vec() };
        Checksum { size: position(self.size), digest: Some(digest) }
    }
}

/// Runs a [`Hasher`] on the blocking pool, because hashing is the slowest step of an upload. It holds a thread only
/// while chunks are queued, since clients may be slow.
pub(crate) struct BackgroundHasher {
    size: u64,
    chunks: mpsc::Sender<Bytes>,
    task: JoinHandle<HashState>,
}

/// The state that each hashing task passes to the next.
struct HashState {
    hasher: Hasher,
    chunks: mpsc::Receiver<Bytes>,
}

impl HashState {
    fn spawn(mut self) -> JoinHandle<Self> {
        tokio::task::spawn_blocking(move || {
            while let Ok(chunk) = self.chunks.try_recv() {
                self.hasher.add(&chunk);
            }
            self
        })
    }
}

impl BackgroundHasher {
    pub(crate) fn new(hash: HashAlgorithm) -> Self {
        let (sender, chunks) = mpsc::channel(HASH_QUEUE_CAPACITY);
        Self { size: 0, chunks: sender, task: HashState { hasher: Hasher::new(hash), chunks }.spawn() }
    }

    /// Queues a chunk. Waits only if the queue is full.
    pub(crate) async fn add(&mut self, chunk: Bytes) -> Result<(), Error> {
        self.size += chunk.len() as u64;
        loop {
            tokio::select! {
                biased;
                // Cannot fail: the receiver is in `self.task`, running or finished.
                Ok(permit) = self.chunks.reserve() => break permit.send(chunk),
                task = &mut self.task => self.task = task.map_err(|err| Error::Task(io::Error::other(err)))?.spawn(),
            }
        }
        if self.task.is_finished() {
            self.restart_task().await?;
        }
        Ok(())
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// Returns the size and digest of all chunks so far.
    pub(crate) async fn checksum(&mut self) -> Result<Checksum, Error> {
        // The current task may have finished just before the last chunk was queued.
        self.restart_task().await?;
        Ok(self.restart_task().await?.finish())
    }

    /// Waits for the current task and starts another. Returns the state between them.
    async fn restart_task(&mut self) -> Result<Hasher, Error> {
        let task = (&mut self.task).await.map_err(|err| Error::Task(io::Error::other(err)))?;
        let snapshot = task.hasher.clone();
        self.task = task.spawn();
        Ok(snapshot)
    }
}

/// Converts a size to PostgreSQL's `bigint`.
pub(crate) fn position(size: u64) -> i64 {
    i64::try_from(size).unwrap_or(i64::MAX)
}
