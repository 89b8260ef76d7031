//! Deploy on push: an app's connection to a repository, and the webhook that the repository calls.

use axum::Json;
use axum::extract::State;
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_core::{ApiState, audit};
use flynn_endpoints::{Endpoints, Input};
use flynn_store as store;
use flynn_store::repository::Connection;
use flynn_store::{HasUuid as _, Result};
use flynn_types::access::{Action, HIDDEN};
use flynn_types::source::{Repository, RepositorySettings};

use crate::events::ConnectedApp;
use crate::{delivery, deploy_key, source};

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/apps/{app}/repository", Permission::App(Action::Read), "The repository whose pushes deploy an app", read)
        .put("/apps/{app}/repository", Permission::App(Action::Deploy), "Connect a repository", connect)
        .request::<RepositorySettings>()
        .delete("/apps/{app}/repository", Permission::App(Action::Deploy), "Disconnect the repository", disconnect)
        .post(
            "/webhooks/git/{id}",
            Permission::Public,
            "Receive a signed push event",
            delivery::receive::<ConnectedApp>,
        )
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
