//! Upgraded connections.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf as _, BytesMut};
use http::HeaderMap;
use http::header::UPGRADE;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The raw connection after a 101 response.
pub struct Hijacked {
    stream: TokioIo<hyper::upgrade::Upgraded>,
    headers: HeaderMap,
    /// Bytes that were read and pushed back.
    pushed_back: BytesMut,
}

impl Hijacked {
    pub(super) fn new(stream: TokioIo<hyper::upgrade::Upgraded>, headers: HeaderMap) -> Self {
        Self { stream, headers, pushed_back: BytesMut::new() }
    }

    /// Whether the server has chosen this protocol, of those that were offered.
    pub fn speaks(&self, protocol: &str) -> bool {
        self.headers.get(UPGRADE).is_some_and(|chosen| chosen == protocol)
    }

    /// A header of the server's response.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Pushes bytes back, so that the next reads return them first.
    #[must_use]
    pub fn with_returned(mut self, bytes: BytesMut) -> Self {
        self.pushed_back = bytes;
        self
    }
}

impl AsyncRead for Hijacked {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<std::io::Result<()>> {
        if !self.pushed_back.is_empty() {
            let length = self.pushed_back.len().min(buf.remaining());
            buf.put_slice(&self.pushed_back[..length]);
            self.pushed_back.advance(length);
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Hijacked {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
