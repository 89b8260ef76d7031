//! Released items of `flynn_http`.

use crate::has_type;
use bytes::{Bytes, BytesMut};
use flynn_http::{
    Addresses, Attached, Attachment, Client, ClientError, Detached, Download, Follow, Followed, Hijacked, Item,
};
use flynn_types::error::ApiError;
use flynn_types::host::attach::Frame;
use futures_util::Stream;
use http::{HeaderMap, Method, Request, Response};
use rustls_pki_types::CertificateDer;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::{Debug, Display};
use std::pin::Pin;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

fn attachment_lasting<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(
    connection: S,
    open: impl Fn() -> Pin<Box<dyn Future<Output = Result<S, ClientError>> + Send>> + Send + 'static,
) -> Attachment<S> {
    Attachment::<S>::lasting(connection, open)
}
fn attachment_plain<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(connection: S) -> Attachment<S> {
    Attachment::<S>::plain(connection)
}
fn attachment_send<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(this: &mut Attachment<S>, frame: &Frame) {
    Attachment::<S>::send(this, frame)
}
fn attachment_send_data<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(
    this: &mut Attachment<S>,
    stream: u8,
    payload: &[u8],
) {
    Attachment::<S>::send_data(this, stream, payload)
}
fn attachment_has_room<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(this: &Attachment<S>) -> bool {
    Attachment::<S>::has_room(this)
}
fn attachment_received<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(this: &Attachment<S>) -> u64 {
    Attachment::<S>::received(this)
}
fn attachment_finish<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(this: &mut Attachment<S>, frames: u64) {
    Attachment::<S>::finish(this, frames)
}
async fn attachment_next<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(
    this: &mut Attachment<S>,
) -> Result<Attached, Detached> {
    Attachment::<S>::next(this).await
}
async fn attachment_leave<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(this: Attachment<S>) {
    Attachment::<S>::leave(this).await
}

fn client_follow<T: DeserializeOwned>(this: &Client, path: &str) -> Follow<T> {
    Client::follow(this, path)
}
fn client_follow_after<T: DeserializeOwned>(this: &Client, path: &str, last_id: Option<String>) -> Follow<T> {
    Client::follow_after(this, path, last_id)
}
async fn client_events<T: DeserializeOwned>(
    this: &Client,
    path: &str,
) -> Result<impl Stream<Item = Result<T, ClientError>> + Send + Unpin + use<T>, ClientError> {
    Client::events(this, path).await
}
async fn client_events_after<T: DeserializeOwned>(
    this: &Client,
    path: &str,
    last_id: Option<&str>,
) -> Result<impl Stream<Item = Result<Item<T>, ClientError>> + Send + Unpin + use<T>, ClientError> {
    Client::events_after(this, path, last_id).await
}
async fn client_post_events<T: DeserializeOwned>(
    this: &Client,
    path: &str,
) -> Result<impl Stream<Item = Result<T, ClientError>> + Send + Unpin + use<T>, ClientError> {
    Client::post_events(this, path).await
}
async fn client_open(this: &Client, path: &str, headers: &HeaderMap) -> Result<Download, ClientError> {
    Client::open(this, path, headers).await
}
async fn client_open_with<B: Serialize + ?Sized>(
    this: &Client,
    path: &str,
    headers: &HeaderMap,
    body: &B,
) -> Result<Download, ClientError> {
    Client::open_with(this, path, headers, body).await
}
async fn client_upgrade<B: Serialize + ?Sized>(
    this: &Client,
    path: &str,
    body: &B,
    protocol: &'static str,
) -> Result<Hijacked, ClientError> {
    Client::upgrade(this, path, body, protocol).await
}
async fn client_upload(
    this: &Client,
    method: Method,
    path: &str,
    headers: &HeaderMap,
    body: impl Stream<Item = std::io::Result<Bytes>> + Send + 'static,
) -> Result<Bytes, ClientError> {
    Client::upload(this, method, path, headers, body).await
}
async fn client_upload_for_json<T: DeserializeOwned>(
    this: &Client,
    method: Method,
    path: &str,
    body: impl Stream<Item = std::io::Result<Bytes>> + Send + 'static,
) -> Result<T, ClientError> {
    Client::upload_for_json(this, method, path, body).await
}
async fn client_head(this: &Client, path: &str) -> Result<HeaderMap, ClientError> {
    Client::head(this, path).await
}
fn client_new(base: &str) -> Client {
    Client::new(base)
}
fn client_with_roots(base: &str, roots: impl IntoIterator<Item = CertificateDer<'static>>) -> Client {
    Client::with_roots(base, roots)
}
fn client_with_pin(base: &str, pin: [u8; 32]) -> Client {
    Client::with_pin(base, pin)
}
fn client_with_lookup(base: &str, lookup: impl Fn(&str) -> Option<Addresses> + Send + Sync + 'static) -> Client {
    Client::with_lookup(base, lookup)
}
fn client_with_basic_auth(this: Client, key: &str) -> Client {
    Client::with_basic_auth(this, key)
}
fn client_with_authorization(this: Client, value: &str) -> Client {
    Client::with_authorization(this, value)
}
fn client_with_headers<'a>(this: Client, headers: impl IntoIterator<Item = (&'a String, &'a String)>) -> Client {
    Client::with_headers(this, headers)
}
fn client_with_timeout(this: Client, timeout: Duration) -> Client {
    Client::with_timeout(this, timeout)
}
fn client_with_stall_limit(this: Client, limit: Duration) -> Client {
    Client::with_stall_limit(this, limit)
}
fn client_with_connect_patience(this: Client, patience: Duration) -> Client {
    Client::with_connect_patience(this, patience)
}
fn client_with_retry_patience(this: Client, patience: Duration) -> Client {
    Client::with_retry_patience(this, patience)
}
fn client_base(this: &Client) {
    let _: &str = Client::base(this);
}
async fn client_get_json<T: DeserializeOwned>(this: &Client, path: &str) -> Result<T, ClientError> {
    Client::get_json(this, path).await
}
async fn client_get_text(this: &Client, path: &str) -> Result<String, ClientError> {
    Client::get_text(this, path).await
}
async fn client_send_json<B: Serialize + ?Sized, T: DeserializeOwned>(
    this: &Client,
    method: Method,
    path: &str,
    body: &B,
) -> Result<T, ClientError> {
    Client::send_json(this, method, path, body).await
}
async fn client_put_json<B: Serialize + ?Sized>(
    this: &Client,
    method: Method,
    path: &str,
    body: &B,
) -> Result<(), ClientError> {
    Client::put_json(this, method, path, body).await
}
async fn client_send(this: &Client, method: Method, path: &str) -> Result<(), ClientError> {
    Client::send(this, method, path).await
}
async fn client_send_as_is(
    this: &Client,
    request: Request<Bytes>,
    max_answer: usize,
) -> Result<Response<Bytes>, ClientError> {
    Client::send_as_is(this, request, max_answer).await
}
implements!(Client: Send + Sync + Clone + Debug);

fn client_error_variants(this: ClientError) {
    match this {
        ClientError::Url(first) => has_type::<String>(first),
        ClientError::Connect { url, reason } => has_type::<(String, String)>((url, reason)),
        ClientError::Timeout { url, after } => has_type::<(String, Duration)>((url, after)),
        ClientError::Status { status, error } => has_type::<(u16, ApiError)>((status, error)),
        ClientError::Decode { url, reason } => has_type::<(String, String)>((url, reason)),
        ClientError::Broken { url, reason } => has_type::<(String, String)>((url, reason)),
    }
}
fn client_error_is_retryable(this: &ClientError) -> bool {
    ClientError::is_retryable(this)
}
fn client_error_status(this: &ClientError) -> Option<u16> {
    ClientError::status(this)
}
fn client_error_is_not_found(this: &ClientError) -> bool {
    ClientError::is_not_found(this)
}
implements!(ClientError: Send + Sync + Debug + std::error::Error + Display);

fields!(Download:
    status: u16, length: Option<u64>, bytes: Pin<Box<dyn Stream<Item = Result<Bytes, ClientError>> + Send>>
);
implements!(Download: Send);

async fn follow_next<T: DeserializeOwned>(this: &mut Follow<T>) -> Result<Followed<T>, ClientError> {
    Follow::<T>::next(this).await
}

fn hijacked_speaks(this: &Hijacked, protocol: &str) -> bool {
    Hijacked::speaks(this, protocol)
}
fn hijacked_header(this: &Hijacked, name: &str) {
    let _: Option<&str> = Hijacked::header(this, name);
}
fn hijacked_with_returned(this: Hijacked, bytes: BytesMut) -> Hijacked {
    Hijacked::with_returned(this, bytes)
}
implements!(Hijacked: Send + AsyncRead + AsyncWrite);
