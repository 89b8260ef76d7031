//! Streaming responses: events, downloads and upgraded connections.

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use flynn_types::error::{ApiError, ErrorCode};
use futures_util::{Stream, StreamExt as _};
use http::header::{self, HeaderMap, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::{error_for_status, reason};
use super::{Client, ClientError, Hijacked};
use crate::Item;
use crate::parser::{EventParser, RawEvent};

/// An event stream counts as broken after this idle time. Servers send a keep-alive every 30 s.
const EVENT_IDLE_TIMEOUT: Duration = Duration::from_secs(75);

pub(super) type RawEvents = Pin<Box<dyn Stream<Item = Result<RawEvent, ClientError>> + Send>>;

/// The body of a response. It ends after its first error.
pub type ByteStream = Pin<Box<dyn Stream<Item = Result<Bytes, ClientError>> + Send>>;

/// An open download.
pub struct Download {
    pub status: u16,
    /// The `Content-Length`, if the response has one.
    pub length: Option<u64>,
    pub bytes: ByteStream,
}

impl Client {
    /// Opens an event stream. It ends when the connection does; an error event ends it with that error.
    pub async fn events<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<impl Stream<Item = Result<T, ClientError>> + Send + Unpin + use<T>, ClientError> {
        let items = self.events_after(path, None).await?;
        Ok(items.map(|item| item.map(|item| item.data)))
    }

    /// Like [`Client::events`], after the event that had this id, with the ids to resume after next time.
    pub async fn events_after<T: DeserializeOwned>(
        &self,
        path: &str,
        last_id: Option<&str>,
    ) -> Result<impl Stream<Item = Result<Item<T>, ClientError>> + Send + Unpin + use<T>, ClientError> {
        let url = self.url(path);
        let events = self.raw_events(&url, last_id).await?;
        Ok(events.map(move |event| {
            let event = event?;
            Ok(Item { data: decode(&event, &url)?, id: event.id })
        }))
    }

    /// Sends a POST whose response is an event stream, such as the output of a build.
    pub async fn post_events<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<impl Stream<Item = Result<T, ClientError>> + Send + Unpin + use<T>, ClientError> {
        let url = self.url(path);
        let events = self.raw_events_by(Method::POST, &url, None).await?;
        Ok(events.map(move |event| decode(&event?, &url)))
    }

    pub(super) async fn raw_events(&self, url: &str, last_id: Option<&str>) -> Result<RawEvents, ClientError> {
        self.raw_events_by(Method::GET, url, last_id).await
    }

    async fn raw_events_by(&self, method: Method, url: &str, last_id: Option<&str>) -> Result<RawEvents, ClientError> {
        let mut headers = HeaderMap::new();
        headers.insert(header::ACCEPT, HeaderValue::from_static("text/event-stream"));
        if let Some(id) = last_id.and_then(|id| HeaderValue::from_str(id).ok()) {
            headers.insert("last-event-id", id);
        }
        let opened = async { error_for_status(self.request(method, url, None, &headers).await?, url).await };
        let response = self.within_timeout(url, opened).await?;
        let kind = response.headers().get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
        if !kind.starts_with("text/event-stream") {
            let reason = format!("content type {kind:?} where an event stream was expected");
            return Err(ClientError::Decode { url: url.to_owned(), reason });
        }
        Ok(Box::pin(parse(body(response, url, EVENT_IDLE_TIMEOUT), url.to_owned())))
    }

    /// Starts a download.
    pub async fn open(&self, path: &str, headers: &HeaderMap) -> Result<Download, ClientError> {
        self.download(self.url(path), headers, None).await
    }

    /// Like [`Client::open`] with a JSON body in the request.
    pub async fn open_with<B: Serialize + ?Sized>(
        &self,
        path: &str,
        headers: &HeaderMap,
        body: &B,
    ) -> Result<Download, ClientError> {
        let body = self.encode(body)?;
        self.download(self.url(path), headers, Some(body)).await
    }

    /// Like [`Client::send_as_is`], but streams the body.
    pub async fn open_as_is(&self, request: Request<Bytes>) -> Result<Response<ByteStream>, ClientError> {
        let url = request.uri().to_string();
        let (head, incoming) = self.within_timeout(&url, self.send_once(request, &url)).await?.into_parts();
        Ok(Response::from_parts(head, body(Response::new(incoming), &url, self.stall_limit)))
    }

    async fn download(&self, url: String, headers: &HeaderMap, sent: Option<Bytes>) -> Result<Download, ClientError> {
        let open = || async {
            let opened =
                async { error_for_status(self.request(Method::GET, &url, sent.clone(), headers).await?, &url).await };
            self.within_timeout(&url, opened).await
        };
        let response = self.with_retries(&Method::GET, open).await?;
        let status = response.status().as_u16();
        let length = response.headers().get(header::CONTENT_LENGTH).and_then(|len| len.to_str().ok()?.parse().ok());
        Ok(Download { status, length, bytes: body(response, &url, self.stall_limit) })
    }

    /// Posts JSON and returns the raw connection after a 101 response. `protocol` may list several for the server to
    /// choose from.
    pub async fn upgrade<B: Serialize + ?Sized>(
        &self,
        path: &str,
        body: &B,
        protocol: &'static str,
    ) -> Result<Hijacked, ClientError> {
        let url = self.url(path);
        let body = self.encode(body)?;
        let mut headers = HeaderMap::new();
        headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
        headers.insert(header::UPGRADE, HeaderValue::from_static(protocol));
        let switch = || async {
            let response = self.request(Method::POST, &url, Some(body.clone()), &headers).await?;
            if response.status() != StatusCode::SWITCHING_PROTOCOLS {
                error_for_status(response, &url).await?;
                return Err(ClientError::Decode {
                    url: url.clone(),
                    reason: "the server did not switch protocols".into(),
                });
            }
            let response_headers = response.headers().clone();
            match hyper::upgrade::on(response).await {
                Ok(switched) => Ok(Hijacked::new(TokioIo::new(switched), response_headers)),
                Err(err) => Err(ClientError::Broken { url: url.clone(), reason: err.to_string() }),
            }
        };
        self.with_retries(&Method::POST, || self.within_timeout(&url, switch())).await
    }
}

/// Streams a body. Fails if it is idle for longer than `limit`.
fn body(response: Response<Incoming>, url: &str, limit: Duration) -> ByteStream {
    let state = Some((response.into_body().into_data_stream(), url.to_owned()));
    Box::pin(futures_util::stream::unfold(state, move |state| async move {
        let (mut body, url) = state?;
        let reason = match tokio::time::timeout(limit, body.next()).await {
            Ok(Some(Ok(bytes))) => return Some((Ok(bytes), Some((body, url)))),
            Ok(None) => return None,
            Ok(Some(Err(err))) => reason(&err),
            Err(_) => format!("no data received for {} s", limit.as_secs()),
        };
        Some((Err(ClientError::Broken { url, reason }), None))
    }))
}

fn parse(
    body: impl Stream<Item = Result<Bytes, ClientError>> + Send + Unpin,
    url: String,
) -> impl Stream<Item = Result<RawEvent, ClientError>> + Send {
    let state = Some((body, EventParser::default(), url));
    futures_util::stream::unfold(state, |state| async move {
        let (mut body, mut parser, url) = state?;
        loop {
            match parser.next_event() {
                Ok(Some(event)) if event.event == "error" => {
                    let error = ApiError::new(ErrorCode::Unknown, event.data).retryable();
                    return Some((Err(ClientError::Status { status: 200, error }), None));
                }
                Ok(Some(event)) => return Some((Ok(event), Some((body, parser, url)))),
                Ok(None) => {}
                Err(reason) => return Some((Err(ClientError::Decode { url, reason }), None)),
            }
            match body.next().await? {
                Ok(bytes) => parser.push(&bytes),
                Err(err) => return Some((Err(err), None)),
            }
        }
    })
}

pub(super) fn decode<T: DeserializeOwned>(event: &RawEvent, url: &str) -> Result<T, ClientError> {
    serde_json::from_str(&event.data)
        .map_err(|err| ClientError::Decode { url: url.to_owned(), reason: err.to_string() })
}
