//! Requests whose bodies are sent as they come.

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

/// What a request sends: bytes that can be sent again, or a stream.
pub(super) type Sent = Either<Full<Bytes>, UnsyncBoxBody<Bytes, io::Error>>;

pub(super) fn whole(bytes: Bytes) -> Sent {
    Either::Left(Full::new(bytes))
}

impl Client {
    /// Sends a body as it comes, however long that takes, and reads the answer whole. When the stream gives an error, the
    /// request breaks off, and the server knows that the body is not complete.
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

    /// Like [`Client::upload`], with an answer in JSON.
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

    /// HEAD: what a GET would say about itself.
    pub async fn head(&self, path: &str) -> Result<HeaderMap, ClientError> {
        let url = self.url(path);
        let head = || async {
            let asked = async { success(self.request(Method::HEAD, &url, None, &HeaderMap::new()).await?, &url).await };
            self.in_time(&url, asked).await
        };
        Ok(self.patiently(&Method::HEAD, head).await?.headers().clone())
    }
}
