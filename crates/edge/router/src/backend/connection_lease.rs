//! A backend connection that one request borrows, over HTTP/1 or HTTP/2.

use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{Request, Response};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;

use super::h2c_pool::{H2cPool, Stream};
use super::http1::{Connection, Http1Body, PoolReturn, StaleCheck, Tunnel};
use super::{Pool, Upload};
use crate::backend::health::Backend;
use crate::validated_route::BackendProtocol;

/// An HTTP/1 connection or an HTTP/2 stream.
pub(crate) enum Lease {
    Http1(Connection),
    H2c(Stream),
}

/// Why a backend returned no response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SendError {
    #[error("the connection had closed before the request was written")]
    Unsent(#[source] io::Error),
    #[error("the backend refused the stream without processing it")]
    Refused(#[source] hyper::Error),
    #[error("the connection broke before a response came")]
    Broken(#[source] io::Error),
}

impl Lease {
    /// Returns an open connection from the pool.
    pub(crate) fn pooled(
        pool: &Pool,
        backend: &Arc<Backend>,
        protocol: BackendProtocol,
        check: StaleCheck,
    ) -> Option<Self> {
        match protocol {
            BackendProtocol::Http1 => pool.take(backend.id, check).map(Self::Http1),
            BackendProtocol::H2c => pool.h2c.take(backend).map(Self::H2c),
        }
    }

    /// Opens a connection. A `dedicated` HTTP/2 connection is not shared with other requests.
    pub(crate) async fn open(
        pool: &Pool,
        backend: &Arc<Backend>,
        protocol: BackendProtocol,
        dedicated: bool,
        limit: Duration,
    ) -> io::Result<Self> {
        Ok(match (protocol, dedicated) {
            (BackendProtocol::Http1, _) => Self::Http1(Connection::open(backend.address, limit).await?),
            (BackendProtocol::H2c, true) => Self::H2c(H2cPool::open_dedicated(backend, limit).await?),
            (BackendProtocol::H2c, false) => Self::H2c(pool.h2c.open(backend, limit).await?),
        })
    }

    /// Sends a request and waits for the response head. A reusable connection goes to `pool_return` afterwards.
    pub(crate) async fn send(
        self,
        head: &Parts,
        upload: &Rc<Upload>,
        pool_return: Option<PoolReturn>,
    ) -> Result<Response<BackendBody>, SendError> {
        match self {
            Self::Http1(connection) => {
                connection.send(head, upload.body(), pool_return).await.map(|response| response.map(BackendBody::Http1))
            }
            Self::H2c(stream) => Box::pin(send_by_http2(stream, head, upload)).await,
        }
    }
}

async fn send_by_http2(stream: Stream, head: &Parts, upload: &Rc<Upload>) -> Result<Response<BackendBody>, SendError> {
    let request = Request::from_parts(head.clone(), upload.body());
    match stream.0.sender.clone().try_send_request(request).await {
        Ok(response) => Ok(response.map(|incoming| BackendBody::Http2 { incoming, _stream: stream })),
        Err(mut err) => Err(match err.take_message() {
            Some(_) => SendError::Unsent(io::Error::other(err.into_error())),
            None => classify_http2_error(err.into_error()),
        }),
    }
}

/// Distinguishes streams that an HTTP/2 backend refused from those that it may have processed.
fn classify_http2_error(err: hyper::Error) -> SendError {
    let is_refused = std::iter::successors(std::error::Error::source(&err), |err| err.source())
        .filter_map(|err| err.downcast_ref::<h2::Error>())
        .any(|err| err.reason() == Some(h2::Reason::REFUSED_STREAM));
    if is_refused { SendError::Refused(err) } else { SendError::Broken(io::Error::other(err)) }
}

/// The body of a response. Its connection can be reused once it is read.
pub(crate) enum BackendBody {
    Http1(Http1Body),
    /// Counts as a stream of its connection until it is dropped.
    Http2 {
        incoming: Incoming,
        _stream: Stream,
    },
}

impl BackendBody {
    /// Returns the connection if the response switched to another protocol.
    pub(crate) fn into_tunnel(self) -> Option<Tunnel> {
        match self {
            Self::Http1(body) => body.into_tunnel(),
            Self::Http2 { .. } => None,
        }
    }
}

impl Body for BackendBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match self.get_mut() {
            Self::Http1(body) => Pin::new(body).poll_frame(cx),
            Self::Http2 { incoming, .. } => Pin::new(incoming).poll_frame(cx).map_err(io::Error::other),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Http1(body) => body.is_end_stream(),
            Self::Http2 { incoming, .. } => incoming.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Http1(body) => body.size_hint(),
            Self::Http2 { incoming, .. } => incoming.size_hint(),
        }
    }
}
