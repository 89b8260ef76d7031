//! Requests with streamed bodies.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use http::Method;
use http::header::HeaderMap;
use http_body::Frame;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Either, Full, StreamBody};
use serde::de::DeserializeOwned;
use tokio::sync::Notify;

use super::error::{connect_error, read, success};
use super::{Client, ClientError, MAX_ANSWER};

/// A buffered body, which can be resent, or a stream.
pub(super) type Sent = Either<Full<Bytes>, UnsyncBoxBody<Bytes, io::Error>>;

pub(super) fn whole(bytes: Bytes) -> Sent {
    Either::Left(Full::new(bytes))
}

impl Client {
    /// Streams a body without an overall timeout and returns the whole response. An error in the stream aborts the
    /// request, so the server sees that the body is incomplete.
    ///
    /// The body can be read only once: nothing is tried again, and redirects are errors.
    pub async fn upload(
        &self,
        method: Method,
        path: &str,
        headers: &HeaderMap,
        body: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<Bytes, ClientError> {
        let url = self.url(path);
        let moved = Arc::new(Notify::new());
        let moves = Arc::clone(&moved);
        let frames = body.map(move |bytes| {
            moves.notify_one();
            bytes.map(Frame::data)
        });
        let body = Either::Right(StreamBody::new(frames).boxed_unsync());
        let request = self.build(method, &url, body, headers, self.is_below_base(&url))?;
        let exchange = async {
            let response = self.inner.request(request).await.map_err(|err| connect_error(&url, &err))?;
            read(success(response, &url).await?, &url, MAX_ANSWER).await
        };
        let mut exchange = std::pin::pin!(exchange);
        loop {
            tokio::select! {
                answer = &mut exchange => return answer,
                moved = tokio::time::timeout(self.stall_limit, moved.notified()) => if moved.is_err() {
                    return Err(ClientError::Timeout { url: url.clone(), after: self.stall_limit });
                }
            }
        }
    }

    /// Like [`Client::upload`], with a response in JSON.
    pub async fn upload_for_json<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<T, ClientError> {
        let answer = self.upload(method, path, &HeaderMap::new(), body).await?;
        serde_json::from_slice(&answer)
            .map_err(|err| ClientError::Decode { url: self.url(path), reason: err.to_string() })
    }

    /// Sends a HEAD request and returns the response headers.
    pub async fn head(&self, path: &str) -> Result<HeaderMap, ClientError> {
        let url = self.url(path);
        let head = || async {
            let asked = async { success(self.request(Method::HEAD, &url, None, &HeaderMap::new()).await?, &url).await };
            self.in_time(&url, asked).await
        };
        Ok(self.patiently(&Method::HEAD, head).await?.headers().clone())
    }
}
