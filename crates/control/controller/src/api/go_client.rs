//! Go Flynn's client expects certain system apps and stacks. Only that client is shown them, and they are never stored.

use axum::Json;
use axum::http::{HeaderMap, Method, header};
use axum::response::{IntoResponse as _, Response};
use flynn_backup::runner::{self, GO_STACK, RECEIVER, STACK};
use flynn_types::controller::{App, Release, app_meta};
use serde_json::json;
use sqlx::PgConnection;
use uuid::Uuid;

use super::openapi::Operation;
use crate::auth::PathParameters;
use crate::error::Result;

/// The client's `cluster backup` fails without these apps. Here, the hosts' daemons do their work.
const DAEMON_APPS: [&str; 2] = ["discoverd", "flannel"];
/// The client's `import` reads the images of its stacks from these variables of the git receiver.
const RUNNER_VARIABLES: [&str; 2] = ["SLUGRUNNER_14_IMAGE_ID", "SLUGRUNNER_18_IMAGE_ID"];

/// The client does not name itself, so it sends the default of Go's HTTP library.
pub(super) fn is_sender(headers: &HeaderMap) -> bool {
    headers.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Go-http-client/"))
}

/// Answers a backup's request about one of the [`DAEMON_APPS`]. The app's name also serves as its id.
pub(super) fn placeholder(operation: &Operation, parameters: &PathParameters) -> Option<Response> {
    let name = parameters.get("app")?;
    if operation.method != Method::GET || !DAEMON_APPS.contains(&name.as_str()) {
        return None;
    }

    let release = Uuid::nil().to_string();
    let object = match operation.path {
        "/apps/{app}" => json!({ "id": name, "name": name, "release": release, "meta": { app_meta::SYSTEM: "true" } }),
        "/apps/{app}/release" => json!({ "id": release, "app_id": name }),
        "/apps/{app}/formations/{release}" => json!({ "app": name, "release": release }),
        _ => return None,
    };
    Some(Json(object).into_response())
}

/// Adapts an app's current release to the stacks that the client knows.
pub(super) fn mask(app: &App, release: &mut Release) {
    runner::mask_stack(release);
    if let Some(image) = runner_of_receiver(app, release) {
        for name in RUNNER_VARIABLES {
            release.env.entry(name.to_owned()).or_insert_with(|| image.clone());
        }
    }
}

/// Undoes [`mask`] in a new release, which a client has copied from the current release or from an export.
pub(super) async fn unmask(sql: &mut PgConnection, app: &App, release: &mut Release) -> Result<()> {
    if let Some(image) = runner_of_receiver(app, release) {
        release.env.retain(|name, value| !RUNNER_VARIABLES.contains(&name.as_str()) || *value != image);
    }
    if !runner::unmask_stack(release) {
        return Ok(());
    }

    // An import has chosen the image by the masked stack.
    let env = super::release::system_env(sql, RECEIVER).await?;
    if let Some((chosen, _)) = runner::choose(&env, GO_STACK)
        && let Some((actual, true)) = runner::choose(&env, &release.meta[STACK])
        && let Some(first) = release.artifact_ids.first_mut()
        && first.as_str() == chosen
    {
        actual.clone_into(first);
    }
    Ok(())
}

/// Returns the image that runs Go Flynn's slugs, if this is the git receiver's release.
fn runner_of_receiver(app: &App, release: &Release) -> Option<String> {
    release.env.get("SLUGRUNNER_24_IMAGE_ID").filter(|_| app.is_system() && app.name == RECEIVER).cloned()
}
