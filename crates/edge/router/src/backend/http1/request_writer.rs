//! Writes a request to a backend.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use http::header::CONTENT_LENGTH;
use http::request::Parts;
use http_body::{Body as _, Frame};
use tokio::io::AsyncWrite;

use super::head_codec::{write_headers, write_request};
use crate::backend::UploadBody;

/// Data up to this size in bytes is copied after its chunk header, which is cheaper than a vectored write.
const MAX_COPY_SIZE: usize = 4096;

/// Writes the head, then the body as it arrives.
pub(super) struct RequestWriter {
    /// The request head or a chunk header. Its first `written` bytes are sent.
    prefix: Vec<u8>,
    written: usize,
    payload: Bytes,
    suffix: &'static [u8],
    /// `None` once all of it is in the buffers above.
    body: Option<UploadBody>,
    is_chunked: bool,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    New,
    /// Nothing is sent yet, but the first part of the body is buffered if it was available.
    Buffered,
    Started,
    /// The client did not send the whole body.
    Broken,
}

impl RequestWriter {
    /// The body is chunked unless the head has a Content-Length.
    pub(super) fn new(head: &Parts, body: UploadBody) -> Self {
        let mut prefix = Vec::with_capacity(1024);
        write_request(head, &mut prefix);
        let is_chunked = !head.headers.contains_key(CONTENT_LENGTH);
        let body = (!body.is_end_stream()).then_some(body);
        Self { prefix, written: 0, payload: Bytes::new(), suffix: b"", body, is_chunked, state: State::New }
    }

    /// Whether the whole request is written.
    pub(super) fn is_done(&self) -> bool {
        self.body.is_none() && self.is_written() && self.state != State::Broken
    }

    /// Whether no byte was written yet.
    pub(super) fn is_unsent(&self) -> bool {
        matches!(self.state, State::New | State::Buffered)
    }

    fn is_written(&self) -> bool {
        self.written == self.prefix.len() && self.payload.is_empty() && self.suffix.is_empty()
    }

    /// Writes until the request is complete, or the client or the backend blocks.
    pub(super) fn poll<S: AsyncWrite + Unpin>(&mut self, cx: &mut Context<'_>, stream: &mut S) -> Poll<io::Result<()>> {
        match self.state {
            State::New => {
                self.state = State::Buffered;
                // Send a small body that has already arrived together with the head.
                let _ = self.poll_body(cx)?;
            }
            State::Broken => return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into())),
            State::Buffered | State::Started => {}
        }
        loop {
            ready!(self.poll_write(cx, stream))?;
            if self.body.is_none() {
                return Poll::Ready(Ok(()));
            }
            ready!(self.poll_body(cx))?;
        }
    }

    fn poll_write<S: AsyncWrite + Unpin>(&mut self, cx: &mut Context<'_>, stream: &mut S) -> Poll<io::Result<()>> {
        while !self.is_written() {
            let stream = Pin::new(&mut *stream);
            let prefix = &self.prefix[self.written..];
            let count = if self.payload.is_empty() && self.suffix.is_empty() {
                ready!(stream.poll_write(cx, prefix))?
            } else {
                let slices = [prefix, &self.payload[..], self.suffix].map(io::IoSlice::new);
                ready!(stream.poll_write_vectored(cx, &slices))?
            };
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.state = State::Started;
            self.advance(count);
        }
        Poll::Ready(Ok(()))
    }

    fn advance(&mut self, count: usize) {
        let from_prefix = count.min(self.prefix.len() - self.written);
        self.written += from_prefix;
        let from_payload = (count - from_prefix).min(self.payload.len());
        self.payload.advance(from_payload);
        self.suffix = &self.suffix[count - from_prefix - from_payload..];
    }

    /// Buffers the next frame of the body.
    fn poll_body(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(body) = &mut self.body else { return Poll::Ready(Ok(())) };
        let frame = match ready!(Pin::new(&mut *body).poll_frame(cx)).transpose() {
            Ok(frame) => frame,
            Err(err) => {
                // Another poll would return the end of the body, which must not pass for a complete request.
                self.state = State::Broken;
                return Poll::Ready(Err(io::Error::other(err)));
            }
        };
        let is_last = frame.is_none() || body.is_end_stream();
        if self.written == self.prefix.len() {
            self.prefix.clear();
            self.written = 0;
        }
        match frame.map(Frame::into_data) {
            Some(Ok(data)) if !data.is_empty() => self.put(data),
            // Only chunked bodies can carry trailers.
            Some(Err(frame)) if self.is_chunked => {
                if let Ok(trailers) = frame.into_trailers() {
                    self.body = None;
                    self.prefix.extend_from_slice(b"0\r\n");
                    write_headers(&trailers, &mut self.prefix);
                    return Poll::Ready(Ok(()));
                }
            }
            _ => {}
        }
        if is_last {
            self.body = None;
            match (self.is_chunked, self.suffix.is_empty()) {
                (false, _) => {}
                (true, true) => self.prefix.extend_from_slice(b"0\r\n\r\n"),
                (true, false) => self.suffix = b"\r\n0\r\n\r\n",
            }
        }
        Poll::Ready(Ok(()))
    }

    fn put(&mut self, data: Bytes) {
        if self.is_chunked {
            self.prefix.extend_from_slice(format!("{:x}\r\n", data.len()).as_bytes());
        }
        let end: &'static [u8] = if self.is_chunked { b"\r\n" } else { b"" };
        if data.len() <= MAX_COPY_SIZE {
            self.prefix.extend_from_slice(&data);
            self.prefix.extend_from_slice(end);
        } else {
            self.payload = data;
            self.suffix = end;
        }
    }
}
