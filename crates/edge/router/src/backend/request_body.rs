//! Streams a request body to a backend, tracks its progress, and limits its size and rate.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use tokio::time::Instant;

use super::min_upload_rate::MinRate;
use crate::headers::strip_trailers;
use crate::settings::Limits;

/// Why a body cannot be forwarded completely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UploadFailure {
    /// The client failed to send it.
    Broken,
    TooLarge,
    TooSlow,
}

/// The error that the backend connection sees for an [`UploadFailure`].
#[derive(Debug, thiserror::Error)]
pub(crate) enum UploadError {
    #[error("the client failed to send its request's body")]
    Broken(#[source] hyper::Error),
    #[error("the request's body is longer than the route allows")]
    TooLarge,
    #[error("the request's body comes too slowly")]
    TooSlow,
}

/// The body of one request. It can be retried on another connection as long as none of it was read.
pub(crate) struct Upload {
    incoming: RefCell<Incoming>,
    /// `None` once the response has started.
    min_rate: RefCell<Option<MinRate>>,
    max_bytes: u64,
    started: Cell<bool>,
    failure: Cell<Option<UploadFailure>>,
    /// When the backend last consumed a frame or the end of the body.
    last_progress: Cell<Instant>,
    bytes: Cell<u64>,
}

impl Upload {
    pub(crate) fn new(incoming: Incoming, max_bytes: Option<u64>, limits: &Limits) -> Rc<Self> {
        Rc::new(Self {
            incoming: RefCell::new(incoming),
            min_rate: RefCell::new(Some(MinRate::new(limits.body_timeout, limits.min_body_bytes))),
            max_bytes: max_bytes.unwrap_or(u64::MAX),
            started: Cell::new(false),
            failure: Cell::default(),
            last_progress: Cell::new(Instant::now()),
            bytes: Cell::new(0),
        })
    }

    /// The body for one attempt.
    pub(crate) fn body(self: &Rc<Self>) -> UploadBody {
        UploadBody(Rc::clone(self))
    }

    /// Whether the declared length exceeds the limit.
    pub(crate) fn is_too_large(&self) -> bool {
        self.incoming.borrow().size_hint().lower() > self.max_bytes
    }

    /// Call this when the response has started: both sides may then stream as slowly as they like.
    pub(crate) fn disable_min_rate(&self) {
        self.min_rate.replace(None);
    }

    /// Whether part of the body was consumed, so that it cannot be sent again.
    pub(crate) fn is_started(&self) -> bool {
        self.started.get()
    }

    /// Returns why the upload failed, if it did.
    pub(crate) fn failure(&self) -> Option<UploadFailure> {
        self.failure.get()
    }

    /// Returns since when the request has waited for the backend, or `None` while it waits for the client.
    pub(crate) fn waiting_for_backend_since(&self) -> Option<Instant> {
        let waits_for_client = self.min_rate.borrow().as_ref().is_some_and(MinRate::is_waiting);
        (!waits_for_client).then(|| self.last_progress.get())
    }

    /// Bytes forwarded so far.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.get()
    }

    fn fail(&self, failure: UploadFailure, error: UploadError) -> Poll<Option<Result<Frame<Bytes>, UploadError>>> {
        self.failure.set(Some(failure));
        Poll::Ready(Some(Err(error)))
    }

    fn poll_frame(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, UploadError>>> {
        let mut incoming = self.incoming.borrow_mut();
        let frame = match Pin::new(&mut *incoming).poll_frame(cx) {
            Poll::Ready(frame) => frame,
            Poll::Pending => {
                if let Some(min_rate) = &mut *self.min_rate.borrow_mut() {
                    ready!(min_rate.poll_too_slow(cx));
                    return self.fail(UploadFailure::TooSlow, UploadError::TooSlow);
                }
                return Poll::Pending;
            }
        };
        let frame = match frame {
            Some(Ok(mut frame)) => {
                let bytes = frame.data_ref().map_or(0, |data| data.len() as u64);
                let total = self.bytes.get() + bytes;
                if total > self.max_bytes {
                    return self.fail(UploadFailure::TooLarge, UploadError::TooLarge);
                }
                self.started.set(true);
                self.bytes.set(total);
                if let Some(min_rate) = &mut *self.min_rate.borrow_mut() {
                    min_rate.record_bytes(bytes, Instant::now());
                }
                if let Some(trailers) = frame.trailers_mut() {
                    strip_trailers(trailers);
                }
                Some(Ok(frame))
            }
            Some(Err(err)) => return self.fail(UploadFailure::Broken, UploadError::Broken(err)),
            None => {
                if let Some(min_rate) = &mut *self.min_rate.borrow_mut() {
                    min_rate.record_bytes(0, Instant::now());
                }
                None
            }
        };
        self.last_progress.set(Instant::now());
        Poll::Ready(frame)
    }
}

/// The [`Body`] that a backend connection reads.
pub(crate) struct UploadBody(Rc<Upload>);

impl std::fmt::Debug for UploadBody {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("UploadBody")
    }
}

impl Body for UploadBody {
    type Data = Bytes;
    type Error = UploadError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, UploadError>>> {
        self.0.poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.0.incoming.borrow().is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.incoming.borrow().size_hint()
    }
}
