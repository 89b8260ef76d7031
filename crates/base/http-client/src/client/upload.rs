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

use super::error::{connect_error, error_for_status, read};
use super::{Client, ClientError, MAX_RESPONSE_BYTES};

/// A buffered body, which can be resent, or a stream.
pub(super) type RequestBody = Either<Full<Bytes>, UnsyncBoxBody<Bytes, io::Error>>;

pub(super) fn buffered(bytes: Bytes) -> RequestBody {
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
        let progress = Arc::new(Notify::new());
        let notifier = Arc::clone(&progress);
        let frames = body.map(move |bytes| {
            notifier.notify_one();
            bytes.map(Frame::data)
        });
        let body = Either::Right(StreamBody::new(frames).boxed_unsync());
        let mut request = self.build(method, &url, body, headers, self.is_below_base(&url))?;
        self.add_key(request.headers_mut(), self.is_below_base(&url)).await?;
        let request = self.egress.authorize(request);
        let exchange = async {
            let response = self.inner.request(request).await.map_err(|err| connect_error(&url, &err))?;
            read(error_for_status(response, &url).await?, &url, MAX_RESPONSE_BYTES).await
        };
        let mut exchange = std::pin::pin!(exchange);
        loop {
            tokio::select! {
                response = &mut exchange => return response,
                progress = tokio::time::timeout(self.stall_limit, progress.notified()) => if progress.is_err() {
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
        let response = self.upload(method, path, &HeaderMap::new(), body).await?;
        serde_json::from_slice(&response)
            .map_err(|err| ClientError::Decode { url: self.url(path), reason: err.to_string() })
    }

    /// Sends a HEAD request and returns the response headers.
    pub async fn head(&self, path: &str) -> Result<HeaderMap, ClientError> {
        let url = self.url(path);
        let head = || async {
            let request = async {
                error_for_status(self.request(Method::HEAD, &url, None, &HeaderMap::new()).await?, &url).await
            };
            self.within_timeout(&url, request).await
        };
        Ok(self.with_retries(&Method::HEAD, head).await?.headers().clone())
    }
}
