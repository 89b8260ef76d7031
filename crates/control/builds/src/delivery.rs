//! Receives the requests of webhooks, and passes them to the app or the project that they are for.
//!
//! GitHub does not repeat a request that has failed. A request that arrives while the database is down, as in a failover,
//! therefore waits in this process until the database is back.

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse as _, Response};
use flynn_core::ApiState;
use flynn_core::audit::Recording;
use flynn_store as store;
use flynn_store::{Result, invalid};
use flynn_types::error::ApiError;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;
use tracing::warn;
use uuid::Uuid;

use crate::webhook::{self, Event};

/// GitHub sends no more than this.
const MAX_PAYLOAD_BYTES: usize = 25 << 20;
/// The providers give up after this time.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// A database whose host is down never responds. Two such waits must end before the provider gives up.
const DATABASE_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_DELAY: Duration = Duration::from_secs(2);
const RETRY_PERIOD: Duration = Duration::from_secs(3600);

/// A payload is in memory before its signature can be checked.
static PAYLOADS: Semaphore = Semaphore::const_new(8);
/// Limits the requests that wait for the database to 256, and their payloads to 64 MB. Further requests fail.
static WAITING_ROOM: Semaphore = Semaphore::const_new(256);
const BYTES_PER_PERMIT: usize = 256 << 10;

/// An object that has a webhook.
pub trait Recipient: Send + Sized + 'static {
    /// The id is the last part of the webhook's path.
    fn load(api: &ApiState, id: Uuid) -> impl Future<Output = Result<Self>> + Send;

    /// Returns the secret with which the provider signs its requests.
    fn secret(&self) -> &str;

    /// Returns a sentence for the provider's list of deliveries.
    fn handle(self, api: &ApiState, event: &Event<'_>) -> impl Future<Output = Result<&'static str>> + Send;
}

/// A complete request, whose signature is not checked yet.
struct WebhookRequest {
    recipient_id: Uuid,
    head: Parts,
    body: Bytes,
}

/// The handler of a webhook's endpoint.
pub async fn receive<R: Recipient>(State(api): State<ApiState>, Path(id): Path<String>, request: Request) -> Response {
    // A provider that gives up must not take its push with it.
    api.run_to_completion(accept::<R>(api.clone(), id, request)).await.into_response()
}

async fn accept<R: Recipient>(api: ApiState, id: String, request: Request) -> Result<Response> {
    // The payload for an unknown webhook is not even read. Each attempt loads the recipient again, because its secret or
    // its protection may have changed during the upload or an outage.
    let recipient_id = store::parse_uuid(&id)?;
    if let Err(err) = within(DATABASE_TIMEOUT, R::load(&api, recipient_id)).await {
        let response = err.into_response();
        if !response.status().is_server_error() {
            return Ok(response);
        }
    }

    let (head, body) = request.into_parts();
    let (_permit, body) = read_payload(body).await?;
    let request = WebhookRequest { recipient_id, head, body };

    let response = attempt::<R>(&api, &request).await;
    if response.status().is_server_error() && retry_in_background::<R>(&api, request) {
        let text = "The cluster's database does not answer. This request will be handled when it is back.";
        return Ok((StatusCode::ACCEPTED, text).into_response());
    }
    Ok(response)
}

/// Reads the body of a webhook's request. Keep the permit for as long as the payload.
async fn read_payload(body: Body) -> Result<(Option<SemaphorePermit<'static>>, Bytes)> {
    let reading = async {
        let permit = PAYLOADS.acquire().await.ok();
        let body = axum::body::to_bytes(body, MAX_PAYLOAD_BYTES).await;
        Ok((permit, body.map_err(|_| invalid("", "the payload is cut off, or over 25 MB"))?))
    };
    within(UPLOAD_TIMEOUT, reading).await
}

/// Returns `false` if too many requests are waiting already.
fn retry_in_background<R: Recipient>(api: &ApiState, request: WebhookRequest) -> bool {
    let permits = u32::try_from(request.body.len() / BYTES_PER_PERMIT + 1).unwrap_or(u32::MAX);
    let Ok(room) = WAITING_ROOM.try_acquire_many(permits) else { return false };

    let (tasks, api) = (&api.tasks, api.clone());
    tasks.spawn(async move {
        let retrying = timeout(RETRY_PERIOD, async {
            while attempt::<R>(&api, &request).await.status().is_server_error() {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        });
        if !matches!(api.shutdown.run_until_cancelled(retrying).await, Some(Ok(()))) {
            warn!(webhook = %request.recipient_id, "dropping a webhook's request: the database is still down");
        }
        drop(room);
    });
    true
}

/// Handles the request once, with an entry in the audit log.
async fn attempt<R: Recipient>(api: &ApiState, request: &WebhookRequest) -> Response {
    let recording = Recording::of(&Request::from_parts(request.head.clone(), Body::empty()));
    recording.record(api, async { within(DATABASE_TIMEOUT, deliver::<R>(api, request)).await.into_response() }).await
}

async fn deliver<R: Recipient>(api: &ApiState, request: &WebhookRequest) -> Result<&'static str> {
    let recipient = R::load(api, request.recipient_id).await?;
    let event = webhook::authenticate(&request.head.headers, &request.body, recipient.secret())?;
    recipient.handle(api, &event).await
}

async fn within<T>(limit: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(limit, work).await.map_err(|_| ApiError::unavailable("the delivery took too long"))?
}
