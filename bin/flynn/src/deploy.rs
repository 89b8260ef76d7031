//! New releases, and their way to the app's jobs.

pub(crate) use flynn_controller_client::event_data as data;
use flynn_controller_client::{Client, DeployError};
use flynn_types::controller::{DeploymentEvent, Release};

use crate::context::Context;
use crate::failure::Failure;
use crate::output::{self, Tone};

/// The current release of an app as a base for the next one, or an empty one.
pub(crate) async fn base(controller: &Client, app: &str) -> Result<Release, Failure> {
    if let Some(release) = controller.app_release(app).await? {
        return Ok(release);
    }
    let Some(app) = controller.app(app).await? else { return Err(no_app(controller, app).await) };
    Ok(Release { app_id: app.id, ..Release::default() })
}

/// Says that there is no such app, and which one may be meant.
pub(crate) async fn no_app(controller: &Client, name: &str) -> Failure {
    let apps = controller.apps().await.unwrap_or_default();
    let failure = Failure::new("controller: resource not found");
    match crate::suggest::closest(name, apps.iter().map(|app| app.name.as_str())) {
        Some(close) => failure.hint(format!("there is no app {name:?}; did you mean {close:?}?")),
        None => failure.hint(format!("there is no app {name:?}; `flynn apps` lists all")),
    }
}

/// Commands that find nothing say so as existing clients do, also when the app itself is not there: people are told that.
pub(crate) async fn explained(context: &Context, failure: Failure) -> Failure {
    let found_nothing = match &failure {
        Failure::Said { text, hint: None } => {
            text == "controller: resource not found"
                || text.starts_with("No app release")
                || text == "no app release found"
        }
        _ => false,
    };
    if !found_nothing {
        return failure;
    }
    match missing(context).await {
        Some(hint) => failure.hint(hint),
        None => failure,
    }
}

/// For people: that there is no such app, if that is so.
pub(crate) async fn missing(context: &Context) -> Option<String> {
    let name = context.app().ok().filter(|_| output::is_watched())?;
    let controller = context.controller().await.ok()?;
    if controller.app(name).await.ok()?.is_some() {
        return None;
    }
    match no_app(&controller, name).await {
        Failure::Said { hint, .. } => hint,
        Failure::Exit(_) => None,
    }
}

/// Makes a new release of what `release` has now, and deploys it. Returns its id.
pub(crate) async fn create(controller: &Client, app: &str, release: Release) -> Result<String, Failure> {
    let new = Release { id: String::new(), created_at: None, ..release };
    let created = controller.create_release(&new).await?;
    deploy(controller, app, &created.id).await?;
    Ok(created.id)
}

/// Deploys a release and waits for the end, however long it takes.
pub(crate) async fn deploy(controller: &Client, app: &str, release: &str) -> Result<(), Failure> {
    controller.deploy_to_the_end(app, release, show).await.map_err(|err| match err {
        DeployError::Request(err) => err.into(),
        DeployError::Failed(reason) => Failure::new(reason),
    })
}

/// Shows people what goes on.
fn show(event: &DeploymentEvent) {
    let Some(state) = event.job_state.filter(|_| output::is_watched()) else { return };
    let line = format!("==> {} {}", event.job_type, state.as_str());
    output::say(&if output::stderr_has_colours() { Tone::Busy.paint(&line) } else { line });
}
