//! Creates and deploys releases.

use std::collections::BTreeMap;
use std::time::Duration;

pub(crate) use flynn_controller_client::event_data as data;
use flynn_controller_client::{Client, DeployError};
use flynn_types::controller::{DeploymentEvent, Release};
use flynn_types::id::ReleaseId;

use crate::context::Context;
use crate::failure::Failure;
use crate::output::{self, Style};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The current release of an app as a base for the next one, or an empty one.
pub(crate) async fn base(controller: &Client, app: &str) -> Result<Release, Failure> {
    if let Some(release) = controller.app_release(app).await? {
        return Ok(release);
    }
    let Some(app) = controller.app(app).await? else { return Err(app_not_found(controller, app).await) };
    Ok(Release { app_id: app.id, ..Release::default() })
}

/// Returns the error for an unknown app, with a similar name as a hint.
pub(crate) async fn app_not_found(controller: &Client, name: &str) -> Failure {
    let apps = controller.apps().await.unwrap_or_default();
    let failure = Failure::new("controller: resource not found");
    match crate::suggest::closest(name, apps.iter().map(|app| app.name.as_str())) {
        Some(close) => failure.hint(format!("there is no app {name:?}; did you mean {close:?}?")),
        None => failure.hint(format!("there is no app {name:?}; `flynn apps` lists all")),
    }
}

/// Adds a hint to a "not found" error if the app itself does not exist. The message stays that of existing clients.
pub(crate) async fn add_missing_app_hint(context: &Context, failure: Failure) -> Failure {
    let found_nothing = match &failure {
        Failure::Message { text, hint: None } => {
            text == "controller: resource not found"
                || text.starts_with("No app release")
                || text == "no app release found"
        }
        _ => false,
    };
    if !found_nothing {
        return failure;
    }
    match missing_app_hint(context).await {
        Some(hint) => failure.hint(hint),
        None => failure,
    }
}

/// Returns a hint if the app does not exist and stderr is a terminal.
pub(crate) async fn missing_app_hint(context: &Context) -> Option<String> {
    let name = context.app().ok().filter(|_| output::stderr_is_terminal())?;
    let controller = context.controller().await.ok()?;
    if controller.app(name).await.ok()?.is_some() {
        return None;
    }
    match app_not_found(&controller, name).await {
        Failure::Message { hint, .. } => hint,
        Failure::Exit(_) => None,
    }
}

/// Creates a copy of `release`, deploys it, and returns its id.
pub(crate) async fn create(controller: &Client, app: &str, release: Release) -> Result<ReleaseId, Failure> {
    let new = Release { id: String::new(), created_at: None, ..release };
    let id = ReleaseId::new(controller.create_release(&new).await?.id);
    deploy(controller, app, &id).await?;
    Ok(id)
}

/// Like [`create`], for a release whose purpose its content does not show.
pub(crate) async fn create_described(
    controller: &Client,
    app: &str,
    release: Release,
    description: &str,
) -> Result<ReleaseId, Failure> {
    let new = Release { id: String::new(), created_at: None, ..release };
    let id = ReleaseId::new(controller.create_described_release(&new, description).await?.id);
    deploy(controller, app, &id).await?;
    Ok(id)
}

/// Replaces all jobs, so that they see a change of the app.
pub(crate) async fn redeploy(controller: &Client, app: &str, description: &str) -> Result<ReleaseId, Failure> {
    create_described(controller, app, base(controller, app).await?, description).await
}

/// Deploys a change of an app's environment unless it changes nothing, and returns the result. First waits for a running
/// deployment, which an interrupted command may have started.
pub(crate) async fn change_env(
    controller: &Client,
    app: &str,
    change: impl FnOnce(&mut BTreeMap<String, String>),
) -> Result<BTreeMap<String, String>, Failure> {
    while controller.deployments(app).await?.iter().any(|it| !it.finished_at.is_some_and(|at| at.is_set())) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let release = base(controller, app).await?;
    let mut env = release.env.clone();
    change(&mut env);
    if env != release.env {
        create(controller, app, Release { env: env.clone(), ..release }).await?;
    }
    Ok(env)
}

/// Deploys a release and waits, without a timeout, until the deployment finishes.
pub(crate) async fn deploy(controller: &Client, app: &str, release: &ReleaseId) -> Result<(), Failure> {
    if let Some(notice) = controller.pause_notice(app).await {
        output::message(&notice);
    }
    controller.deploy_and_wait(app, release.as_str(), show).await.map_err(|err| match err {
        DeployError::Request(err) => err.into(),
        DeployError::Failed(reason) => Failure::new(reason),
    })
}

/// Prints a deployment's progress on a terminal.
fn show(event: &DeploymentEvent) {
    let Some(state) = event.job_state.filter(|_| output::stderr_is_terminal()) else { return };
    let line = format!("==> {} {}", event.job_type, state.as_str());
    output::message(&if output::stderr_has_colours() { Style::Busy.paint(&line) } else { line });
}

/// Fails with the missing role if the release has hidden values, which a command must not pass on as the real ones.
pub(crate) async fn check_revealed(controller: &Client, release: &Release) -> Result<(), Failure> {
    let of_processes = release.processes.values().flat_map(|process| process.env.values());
    if release.env.values().chain(of_processes).any(|value| value == flynn_types::access::HIDDEN) {
        controller.check_may_reveal(&release.app_id).await?;
    }
    Ok(())
}
