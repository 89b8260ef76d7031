//! Deploy on push: an app's connection to a repository, and the webhook that the repository calls.

use std::time::Duration;

use axum::Json;
use axum::extract::{Path, Request, State};
use axum::response::{IntoResponse as _, Response};
use flynn_core::ApiState;
use flynn_core::audit::{self, Recording};
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_endpoints::{Endpoints, Input};
use flynn_store as store;
use flynn_store::repository::Connection;
use flynn_store::{HasUuid as _, Result, invalid};
use flynn_types::access::{Action, HIDDEN};
use flynn_types::error::ApiError;
use flynn_types::source::{Repository, RepositorySettings, Source, SourceKind};
use tokio::sync::Semaphore;

use crate::webhook::{self, Delivery};
use crate::{deploy_key, queue, source};

/// GitHub sends no more than this.
const MAX_PAYLOAD_BYTES: usize = 25 << 20;
/// The providers give up after this time.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// A payload is in memory before its signature can be checked.
static PAYLOADS: Semaphore = Semaphore::const_new(8);

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/apps/{app}/repository", Permission::App(Action::Read), "The repository whose pushes deploy an app", read)
        .put("/apps/{app}/repository", Permission::App(Action::Deploy), "Connect a repository", connect)
        .request::<RepositorySettings>()
        .delete("/apps/{app}/repository", Permission::App(Action::Deploy), "Disconnect the repository", disconnect)
        .post("/webhooks/git/{id}", Permission::Public, "Receive a signed push event", receive)
}

fn describe(api: &ApiState, connection: Connection) -> Repository {
    let RepositorySettings { url, branch, known_hosts } = connection.settings;
    Repository {
        url,
        branch,
        known_hosts,
        deploy_key: connection.deploy_key.public,
        webhook_url: format!("https://controller.{}/webhooks/git/{}", api.config.default_route_domain, connection.id),
        webhook_secret: HIDDEN.to_owned(),
        last_delivery_at: connection.last_delivery_at,
        last_delivery: connection.last_delivery,
    }
}

async fn read(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<Json<Option<Repository>>> {
    let connection = store::repository::of_app(&mut *api.sql().await?, app.uuid()?).await?;
    Ok(Json(connection.map(|connection| describe(&api, connection))))
}

async fn connect(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    Input(mut settings): Input<RepositorySettings>,
) -> Result<Json<Repository>> {
    // The connection would go on deploying after the token has expired.
    caller.require_unlimited("connect a repository")?;
    settings.url = settings.url.trim().to_owned();
    if settings.branch.is_empty() {
        settings.branch = "main".to_owned();
    }
    source::check_git(&settings.url, &settings.branch)?;
    audit::describe(format!("Deploy each push to {} of {}", settings.branch, settings.url));

    let mut change = api.change().await?;
    let owned = store::access::get(change.sql(), app.uuid()?).await?;
    let key = deploy_key::generate(&format!("flynn-{}", app.name))?;
    let connection =
        store::repository::upsert(change.sql(), owned.id, &settings, caller.may(Action::Manage, &owned), &key).await?;
    change.commit().await?;
    Ok(Json(Repository { webhook_secret: connection.signing_key.expose().clone(), ..describe(&api, connection) }))
}

async fn disconnect(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<()> {
    let mut change = api.change().await?;
    store::repository::delete(change.sql(), app.uuid()?).await?;
    change.commit().await
}

async fn receive(State(api): State<ApiState>, Path(id): Path<String>, request: Request) -> Response {
    let recording = Recording::of(&request);
    let handling = async {
        let outcome = tokio::time::timeout(DELIVERY_TIMEOUT, deliver(&api, &id, request)).await;
        outcome.unwrap_or_else(|_| Err(ApiError::unavailable("the delivery took too long").into())).into_response()
    };
    recording.record(&api, handling).await
}

/// Returns a sentence for the provider's list of deliveries.
async fn deliver(api: &ApiState, id: &str, request: Request) -> Result<&'static str> {
    let connection = store::repository::get(&mut *api.sql().await?, store::parse_uuid(id)?).await?;
    let owned = store::access::find(&mut *api.sql().await?, &connection.app_id.to_string()).await?;
    audit::concerns_app(&owned, false);

    let _permit = PAYLOADS.acquire().await;
    let (head, body) = request.into_parts();
    let body = axum::body::to_bytes(body, MAX_PAYLOAD_BYTES)
        .await
        .map_err(|_| invalid("", "the payload is cut off, or over 25 MB"))?;
    let RepositorySettings { url, branch, .. } = connection.settings;
    let delivery = webhook::read(&head.headers, &body, connection.signing_key.expose(), &branch)?;

    let mut change = api.change().await?;
    let outcome = match delivery {
        Delivery::Ignored(reason) => reason,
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
    Ok(outcome)
}
