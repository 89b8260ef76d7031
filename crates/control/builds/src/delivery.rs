//! Turns the request of a webhook into a queued build, or into a request for a preview.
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
use flynn_core::audit::{self, Recording};
use flynn_store as store;
use flynn_store::access::OwnedApp;
use flynn_store::repository::Connection;
use flynn_store::{Change, Result, invalid};
use flynn_types::error::ApiError;
use flynn_types::preview::PreviewSettings;
use flynn_types::source::{RepositorySettings, Source, SourceKind};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;
use tracing::warn;
use uuid::Uuid;

use crate::pull_request::{self, PullRequest};
use crate::queue;
use crate::webhook::{self, Delivery};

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

/// A complete request, whose signature is not checked yet.
struct WebhookRequest {
    connection_id: Uuid,
    head: Parts,
    body: Bytes,
}

pub(crate) async fn receive(State(api): State<ApiState>, Path(id): Path<String>, request: Request) -> Response {
    // A provider that gives up must not take its push with it.
    api.run_to_completion(accept(api.clone(), id, request)).await.into_response()
}

async fn accept(api: ApiState, id: String, request: Request) -> Result<Response> {
    // The payload for an unknown webhook is not even read.
    let connection_id = store::parse_uuid(&id)?;
    if let Err(err) = within(DATABASE_TIMEOUT, find_connection(&api, connection_id)).await {
        let response = err.into_response();
        if !response.status().is_server_error() {
            return Ok(response);
        }
    }

    let (head, body) = request.into_parts();
    let (_permit, body) = read_payload(body).await?;
    let request = WebhookRequest { connection_id, head, body };

    let response = attempt(&api, &request).await;
    if response.status().is_server_error() && retry_in_background(&api, request) {
        let text = "The cluster's database does not answer. This request will be handled when it is back.";
        return Ok((StatusCode::ACCEPTED, text).into_response());
    }
    Ok(response)
}

/// Reads the body of a webhook's request. Keep the permit for as long as the payload.
pub async fn read_payload(body: Body) -> Result<(Option<SemaphorePermit<'static>>, Bytes)> {
    let reading = async {
        let permit = PAYLOADS.acquire().await.ok();
        let body = axum::body::to_bytes(body, MAX_PAYLOAD_BYTES).await;
        Ok((permit, body.map_err(|_| invalid("", "the payload is cut off, or over 25 MB"))?))
    };
    within(UPLOAD_TIMEOUT, reading).await
}

/// Returns `false` if too many requests are waiting already.
fn retry_in_background(api: &ApiState, request: WebhookRequest) -> bool {
    let permits = u32::try_from(request.body.len() / BYTES_PER_PERMIT + 1).unwrap_or(u32::MAX);
    let Ok(room) = WAITING_ROOM.try_acquire_many(permits) else { return false };

    let (tasks, api) = (&api.tasks, api.clone());
    tasks.spawn(async move {
        let retrying = timeout(RETRY_PERIOD, async {
            while attempt(&api, &request).await.status().is_server_error() {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        });
        if !matches!(api.shutdown.run_until_cancelled(retrying).await, Some(Ok(()))) {
            warn!(webhook = %request.connection_id, "dropping a webhook's request: the database is still down");
        }
        drop(room);
    });
    true
}

/// Handles the request once, with an entry in the audit log.
async fn attempt(api: &ApiState, request: &WebhookRequest) -> Response {
    let recording = Recording::of(&Request::from_parts(request.head.clone(), Body::empty()));
    recording.record(api, async { within(DATABASE_TIMEOUT, deliver(api, request)).await.into_response() }).await
}

async fn within<T>(limit: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(limit, work).await.map_err(|_| ApiError::unavailable("the delivery took too long"))?
}

async fn find_connection(api: &ApiState, id: Uuid) -> Result<Connection> {
    store::repository::get(&mut *api.sql().await?, id).await
}

/// Returns a sentence for the provider's list of deliveries.
async fn deliver(api: &ApiState, request: &WebhookRequest) -> Result<&'static str> {
    let connection = find_connection(api, request.connection_id).await?;
    let owned = store::access::find(&mut *api.sql().await?, &connection.app_id.to_string()).await?;
    audit::concerns_app(&owned, false);

    let RepositorySettings { url, branch, .. } = connection.settings;
    let event = webhook::authenticate(&request.head.headers, &request.body, connection.signing_key.expose())?;
    let push = event.push()?;

    let mut change = api.change().await?;
    let mut for_previews = None;
    if let Some(pull_request) = pull_request::read(&event)? {
        for_previews = Some(request_preview(&mut change, &owned, &branch, pull_request).await?);
    } else if let Some(push) = &push
        && store::preview::follow_branch(change.sql(), owned.id, &push.branch, push.is_deletion).await?
    {
        for_previews = Some("The branch's preview follows this push.");
    }

    let outcome = match Delivery::of(push, &branch) {
        Delivery::Ignored(reason) => for_previews.unwrap_or(reason),
        Delivery::Push { .. } if owned.is_protected && !connection.is_from_admin => {
            "Nothing was deployed: the app is protected, so an admin has to connect the repository again."
        }
        Delivery::Push { author } => {
            audit::describe(format!("Push to {branch}"));
            queue::enqueue(&mut change, owned.id, &Source { kind: SourceKind::Git, location: url, branch }, &author)
                .await?;
            audit::with(|draft| (draft.is_due, draft.entry.actor) = (true, author));
            "A build was queued."
        }
    };
    store::repository::record_delivery(change.sql(), connection.id, outcome).await?;
    change.commit().await?;
    api.wakeups.builds.wake();
    api.wakeups.previews.wake();
    Ok(outcome)
}

async fn request_preview(
    change: &mut Change,
    parent: &OwnedApp,
    branch: &str,
    pull: PullRequest,
) -> Result<&'static str> {
    if PreviewSettings::of(&parent.app.meta).is_none() {
        return Ok("The app has no previews: `flynn preview on` turns them on.");
    }
    if !pull.is_closed && !pull.has_new_code {
        return Ok("The pull request has no new code.");
    }

    // A request that has got another base loses its preview.
    let is_closed = pull.is_closed || pull.base != branch;
    let name = format!("pr-{}", pull.request.number.unwrap_or_default());
    let is_new =
        store::preview::put(change.sql(), parent.id, &name, &pull.request, is_closed, Some(pull.updated_at)).await?;
    if pull.base != branch {
        return Ok("The pull request is for another branch.");
    }
    if !is_new {
        return Ok("This event is repeated, or a later one has come first.");
    }

    audit::describe(format!("{} the preview {name}", if is_closed { "Close" } else { "Ask for" }));
    audit::with(|draft| (draft.is_due, draft.entry.actor) = (true, pull.request.author));
    Ok(if is_closed { "The preview is being deleted." } else { "A preview was requested." })
}
