//! Drains request bodies that the handler did not read.
//!
//! A handler may reject a request without reading its body. Closing the connection while the client is still sending
//! causes a reset, which discards the response. So up to [`MAX_DRAINED_BYTES`] of the body are read before the response
//! is sent, and the rest for a moment while it is on its way.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use parking_lot::Mutex;

/// Exceeds the kernel's buffers for a connection (`tcp_rmem` and `tcp_wmem` are at most 6 and 4 MiB), so that a client
/// that stops sending after a rejection gets the response.
const MAX_DRAINED_BYTES: usize = 16 << 20;
/// How long draining may take.
const BODY_TIMEOUT: Duration = Duration::from_secs(2);

type Shared = Arc<Mutex<Option<Incoming>>>;

/// The handler's end of a body.
pub(crate) struct SharedBody(Shared);

/// The server's end of a body.
pub(crate) struct BodyDrain(Shared);

/// Shares a body between the handler and the server.
pub(crate) fn share(body: Incoming) -> (SharedBody, BodyDrain) {
    let shared = Arc::new(Mutex::new(Some(body)));
    (SharedBody(Arc::clone(&shared)), BodyDrain(shared))
}

impl BodyDrain {
    /// Reads what the handler left. Does nothing while the handler's end still exists: it may be reading.
    pub(crate) async fn drain(self) {
        let Some(mut body) = Arc::into_inner(self.0).and_then(|shared| shared.into_inner()) else {
            return;
        };
        let reading = async {
            let mut read = 0;
            while read < MAX_DRAINED_BYTES
                && let Some(Ok(frame)) = body.frame().await
            {
                read += frame.data_ref().map_or(0, Bytes::len);
            }
        };
        let _ = tokio::time::timeout(BODY_TIMEOUT, reading).await;
        if !body.is_end_stream() {
            let linger = async move { while let Some(Ok(_)) = body.frame().await {} };
            tokio::spawn(tokio::time::timeout(BODY_TIMEOUT, linger));
        }
    }
}

impl Body for SharedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let mut body = self.0.lock();
        match body.as_mut() {
            Some(body) => Pin::new(body).poll_frame(context),
            None => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        let body = self.0.lock();
        body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let body = self.0.lock();
        body.as_ref().map_or_else(|| SizeHint::with_exact(0), Body::size_hint)
    }
}
