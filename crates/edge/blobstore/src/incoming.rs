//! The body of a request, in pieces.

use std::time::Duration;

use aws_lc_rs::digest::Context;
use axum::body::{Body, BodyDataStream};
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt as _;
use http_body::Body as _;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::backend::PIECE;
use crate::digest::{Digest, Hash};
use crate::error::Error;
use crate::files::Measured;

/// Longest silence of a client.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Pieces that may wait to be measured: about two MiB.
const WAITING: usize = 8;

/// Gathers what comes to pieces of about [`PIECE`] bytes.
pub(crate) struct Incoming {
    body: BodyDataStream,
    length: u64,
    gathered: BytesMut,
    /// Came behind what is gathered, and is passed on without a copy.
    large: Bytes,
    ended: bool,
}

impl Incoming {
    pub(crate) fn new(body: Body) -> Self {
        let length = body.size_hint().lower();
        Self { body: body.into_data_stream(), length, gathered: BytesMut::new(), large: Bytes::new(), ended: false }
    }

    /// Bytes that the client has announced; 0 when it has not.
    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    /// The next piece, or nothing at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        while !self.ended && self.large.is_empty() && self.gathered.len() < PIECE {
            let next = tokio::time::timeout(IDLE_TIMEOUT, self.body.next()).await;
            match next.map_err(|_| Error::Silent(IDLE_TIMEOUT.as_secs()))? {
                Some(Ok(bytes)) if bytes.len() >= PIECE / 2 => self.large = bytes,
                Some(Ok(bytes)) => self.gathered.extend_from_slice(&bytes),
                Some(Err(err)) => return Err(Error::Body(err)),
                None => self.ended = true,
            }
        }
        let piece =
            if self.gathered.is_empty() { std::mem::take(&mut self.large) } else { self.gathered.split().freeze() };
        Ok(Some(piece).filter(|piece| !piece.is_empty()))
    }
}

/// Size and digest of what has passed by.
#[derive(Clone)]
pub(crate) struct Measure {
    hash: Hash,
    digest: Context,
    size: u64,
}

impl Measure {
    pub(crate) fn new(hash: Hash) -> Self {
        Self { hash, digest: Context::new(hash.algorithm()), size: 0 }
    }

    pub(crate) fn add(&mut self, piece: &[u8]) {
        self.digest.update(piece);
        self.size += piece.len() as u64;
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    pub(crate) fn end(self) -> Measured {
        let digest = Digest { hash: self.hash, bytes: self.digest.finish().as_ref().to_vec() };
        Measured { size: position(self.size), digest: Some(digest) }
    }
}

/// A [`Measure`] taken by another thread: hashing takes longer than anything else that is done with a piece. The thread is held
/// only while there are pieces, since clients may be slow.
pub(crate) struct Measuring {
    size: u64,
    pieces: mpsc::Sender<Bytes>,
    turn: JoinHandle<HashState>,
}

/// What goes from thread to thread.
struct HashState {
    measure: Measure,
    pieces: mpsc::Receiver<Bytes>,
}

impl HashState {
    fn begin(mut self) -> JoinHandle<Self> {
        tokio::task::spawn_blocking(move || {
            while let Ok(piece) = self.pieces.try_recv() {
                self.measure.add(&piece);
            }
            self
        })
    }
}

impl Measuring {
    pub(crate) fn new(hash: Hash) -> Self {
        let (sender, pieces) = mpsc::channel(WAITING);
        Self { size: 0, pieces: sender, turn: HashState { measure: Measure::new(hash), pieces }.begin() }
    }

    /// Waits only when there is much that was not measured yet.
    pub(crate) async fn add(&mut self, piece: Bytes) -> Result<(), Error> {
        self.size += piece.len() as u64;
        loop {
            tokio::select! {
                biased;
                // `self` has the other end, or a thread that gives it back.
                Ok(room) = self.pieces.reserve() => break room.send(piece),
                turn = &mut self.turn => self.turn = turn.map_err(Error::Measure)?.begin(),
            }
        }
        if self.turn.is_finished() {
            self.next_turn().await?;
        }
        Ok(())
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// Size and digest of all so far.
    pub(crate) async fn measured(&mut self) -> Result<Measured, Error> {
        // The turn that has begun may have ended just before the last piece came.
        self.next_turn().await?;
        Ok(self.next_turn().await?.end())
    }

    /// Waits for the turn that has begun, and begins another. Returns what the first one found.
    async fn next_turn(&mut self) -> Result<Measure, Error> {
        let turn = (&mut self.turn).await.map_err(Error::Measure)?;
        let found = turn.measure.clone();
        self.turn = turn.begin();
        Ok(found)
    }
}

/// A size as the database counts.
pub(crate) fn position(size: u64) -> i64 {
    i64::try_from(size).unwrap_or(i64::MAX)
}
