//! Reads the PROXY header from a socket, and replays the bytes that were read past it.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use crate::guard::Connection;
use crate::proxy_protocol::{Parsed, parse};

/// A socket with bytes that were read ahead.
pub(crate) struct PeekableStream {
    buffer: BytesMut,
    stream: TcpStream,
}

impl From<TcpStream> for PeekableStream {
    fn from(stream: TcpStream) -> Self {
        Self { buffer: BytesMut::new(), stream }
    }
}

impl PeekableStream {
    /// Returns the next `count` bytes without consuming them, or fewer at EOF.
    pub(crate) async fn peek(&mut self, count: usize) -> io::Result<&[u8]> {
        while self.buffer.len() < count {
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                break;
            }
        }
        Ok(&self.buffer[..count.min(self.buffer.len())])
    }
}

/// Reads a PROXY header, if there is one. The caller must apply a timeout.
pub(crate) async fn read_proxy_header(mut stream: TcpStream) -> io::Result<(Option<SocketAddr>, PeekableStream)> {
    let mut buffer = BytesMut::new();
    loop {
        match parse(&buffer).map_err(io::Error::other)? {
            Parsed::Incomplete => {
                if stream.read_buf(&mut buffer).await? == 0 {
                    return Ok((None, PeekableStream { buffer, stream }));
                }
            }
            Parsed::Absent => return Ok((None, PeekableStream { buffer, stream })),
            Parsed::Header { length, source } => {
                buffer.advance(length);
                return Ok((source, PeekableStream { buffer, stream }));
            }
        }
    }
}

impl Connection for PeekableStream {
    fn tcp(&self) -> &TcpStream {
        &self.stream
    }
}

impl Connection for TlsStream<PeekableStream> {
    fn tcp(&self) -> &TcpStream {
        self.get_ref().0.tcp()
    }
}

impl AsyncRead for PeekableStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.buffer.is_empty() {
            return Pin::new(&mut this.stream).poll_read(cx, buf);
        }
        let part = this.buffer.len().min(buf.remaining());
        buf.put_slice(&this.buffer.split_to(part));
        if this.buffer.is_empty() {
            this.buffer = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for PeekableStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}
