//! Creates and deploys releases.
//!
//! Commands read the current release with its values hidden, change it, and send it back. The controller then replaces each hidden
//! value by that of the same variable in the current release. So a command has to ask for every value that it compares, moves to
//! another name, or takes from another release.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

pub(crate) use flynn_controller_client::event_data as data;
use flynn_controller_client::{Client, DeployError};
use flynn_types::access::HIDDEN;
use flynn_types::controller::{DeploymentPhase, DeploymentProgress, NewPendingChange, Release, app_meta};
use flynn_types::id::ReleaseId;

use crate::context::Context;
use crate::failure::Failure;
use crate::output::{self, Style};
use crate::status_line::Activity;
use crate::usage::Arguments;

/// The description of a restart in an app's history. The dashboard uses the same word.
pub(crate) const RESTART: &str = "Restart";

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long a command waits for its deployment.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WaitUntil {
    Finished,
    /// The cluster still watches the new jobs, and rolls back if they exit.
    Serving,
}

impl WaitUntil {
    pub(crate) fn of(arguments: &Arguments) -> Self {
        if arguments.has("--no-wait") { Self::Serving } else { Self::Finished }
    }
}

/// Returns the release on which the next one builds. That is known only once a running deployment has ended.
pub(crate) async fn base(controller: &Client, app: &str) -> Result<Release, Failure> {
    wait_until_idle(controller, app).await?;
    current(controller, app).await
}

/// Waits until the app has no deployment in progress. The deployment's own timeouts bound the wait.
pub(crate) async fn wait_until_idle(controller: &Client, app: &str) -> Result<(), Failure> {
    if !controller.is_deploying(app).await? {
        return Ok(());
    }

    show_step(&format!("Waiting for another deployment of {app}, which `flynn deployment cancel` rolls back"));
    let _activity = Activity::begin("Waiting for the other deployment");
    while controller.is_deploying(app).await? {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Fails while the controller refuses deployments because of a restore. It is for commands that change the app before they deploy it.
pub(crate) async fn check_not_half_restored(controller: &Client, app: &str) -> Result<(), Failure> {
    if controller.app(app).await?.is_none_or(|app| !app.is_half_restored()) {
        return Ok(());
    }

    let mark = app_meta::UNFINISHED_RESTORE;
    Err(Failure::new(format!(
        "the restore of {app} is unfinished: wait for its end. If it was interrupted, have an administrator repeat \
         `flynn cluster restore`, or keep the app as it is with `flynn -a {app} meta unset {mark}`"
    )))
}

/// Returns whether the command has to collect its change instead of deploying it. An app without jobs gets a release even with
/// `--no-restart`, because that restarts nothing, and its next jobs then have the change.
pub(crate) async fn is_postponed(controller: &Client, app: &str, arguments: &Arguments) -> Result<bool, Failure> {
    if !arguments.has("--no-restart") {
        return Ok(false);
    }

    let release = base(controller, app).await?;
    if release.id.is_empty() {
        return Ok(false);
    }
    let formation = controller.counts(app, &release.id).await?.unwrap_or_default();
    if formation.processes.values().all(|count| *count == 0) {
        return Ok(false);
    }

    if controller.app(app).await?.is_some_and(|app| app.is_system()) {
        return Err(Failure::new(format!("{app} is a system app, which cannot collect changes: omit --no-restart")));
    }
    if controller.pending_changes(app).await?.is_none() {
        return Err(Failure::new("this cluster cannot collect changes: update it, or omit --no-restart"));
    }
    Ok(true)
}

/// Collects a change for the next deployment.
pub(crate) async fn postpone(controller: &Client, app: &str, change: &NewPendingChange) -> Result<(), Failure> {
    let description = output::escape_controls(&controller.add_pending_change(app, change).await?.description);
    output::message(&format!("Pending: {description}. The next deployment or `flynn restart` applies it."));
    Ok(())
}

/// Returns the current release of an app, or an empty one.
pub(crate) async fn current(controller: &Client, app: &str) -> Result<Release, Failure> {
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
        None => failure.hint(format!("there is no app {name:?}; `flynn apps` lists those that you have access to")),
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

/// Prints the hint for an unknown app. It is for the commands that succeed for such an app, as scripts expect of them.
pub(crate) async fn mention_missing_app(context: &Context) {
    if let Some(hint) = missing_app_hint(context).await {
        output::message(&format!("hint: {hint}"));
    }
}

/// Returns a hint if the app does not exist and stderr is a terminal.
async fn missing_app_hint(context: &Context) -> Option<String> {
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
    create_described(controller, app, release, "").await
}

/// Like [`create`], for a release whose purpose its content does not show.
pub(crate) async fn create_described(
    controller: &Client,
    app: &str,
    release: Release,
    description: &str,
) -> Result<ReleaseId, Failure> {
    create_until(controller, app, release, description, WaitUntil::Finished).await
}

/// Like [`create_described`], for a command with `--no-wait`. The cluster describes the release if `description` is empty.
pub(crate) async fn create_until(
    controller: &Client,
    app: &str,
    release: Release,
    description: &str,
    until: WaitUntil,
) -> Result<ReleaseId, Failure> {
    let new = Release { id: String::new(), created_at: None, ..release };
    let created = match description {
        "" => controller.create_release(&new).await?,
        _ => controller.create_described_release(&new, description).await?,
    };
    deploy_created(controller, app, &new, created, until).await
}

/// Like [`create`], for a pushed image.
pub(crate) async fn create_for_image(controller: &Client, app: &str, release: Release) -> Result<ReleaseId, Failure> {
    let new = Release { id: String::new(), created_at: None, ..release };
    let created = controller.create_image_release(&new).await?;
    deploy_created(controller, app, &new, created, WaitUntil::Finished).await
}

async fn deploy_created(
    controller: &Client,
    app: &str,
    sent: &Release,
    created: Release,
    until: WaitUntil,
) -> Result<ReleaseId, Failure> {
    check_hidden_were_filled(controller, sent).await?;

    let id = ReleaseId::new(created.id);
    deploy(controller, app, &id, until).await?;
    Ok(id)
}

/// Fails if a variable that was sent hidden is not in the current release. Another command has removed it since it was read, so
/// the controller had no value for it, and the app would get the placeholder.
async fn check_hidden_were_filled(controller: &Client, sent: &Release) -> Result<(), Failure> {
    if !has_hidden_values(sent) {
        return Ok(());
    }
    let Some(present) = controller.without_secrets().app_release(&sent.app_id).await? else { return Ok(()) };

    match first_unfilled(sent, &present) {
        Some(name) => Err(Failure::new(format!(
            "nothing was deployed: the app has no value of {name} that {HIDDEN} could stand for. \
             If another command has just removed that variable, type this command again"
        ))),
        None => Ok(()),
    }
}

fn first_unfilled<'a>(sent: &'a Release, present: &Release) -> Option<&'a str> {
    let mut environments = vec![(&sent.env, Some(&present.env))];
    for (kind, process) in &sent.processes {
        environments.push((&process.env, present.processes.get(kind).map(|process| &process.env)));
    }

    for (env, known) in environments {
        for (name, value) in env {
            if value == HIDDEN && !known.is_some_and(|known| known.contains_key(name)) {
                return Some(name);
            }
        }
    }
    None
}

/// Replaces all jobs, so that they see a change of the app.
pub(crate) async fn redeploy(controller: &Client, app: &str, description: &str) -> Result<ReleaseId, Failure> {
    create_described(controller, app, base(controller, app).await?, description).await
}

/// Deploys a change of an app's environment unless it changes nothing, and returns the result. First waits for a running
/// deployment, which an interrupted command may have started. `change` gets all real values.
pub(crate) async fn change_env(
    controller: &Client,
    app: &str,
    change: impl FnOnce(&mut BTreeMap<String, String>),
) -> Result<BTreeMap<String, String>, Failure> {
    let release = base(&controller.with_all_secrets(), app).await?;
    check_revealed(controller, &release).await?;
    let mut env = release.env.clone();
    change(&mut env);
    if env != release.env {
        create(controller, app, Release { env: env.clone(), ..release }).await?;
    }
    Ok(env)
}

/// Deploys a release, and waits for it without a timeout.
pub(crate) async fn deploy(
    controller: &Client,
    app: &str,
    release: &ReleaseId,
    until: WaitUntil,
) -> Result<(), Failure> {
    let _activity = Activity::begin(format!("Deploying {app}"));
    if let Some(notice) = controller.pause_notice(app).await {
        output::message(&notice);
    }

    match controller.deploy_and_follow(app, release.as_str(), |progress| show(progress, until)).await {
        Ok(()) => Ok(()),
        Err(DeployError::Request(err)) => Err(err.into()),
        Err(DeployError::Failed(reason)) => {
            let pending = controller.pending_changes(app).await.ok().flatten().unwrap_or_default();
            Err(Failure::new(reason).hint(if pending.is_empty() {
                "`flynn log` has all that the app's jobs have printed"
            } else {
                "a collected change may be the cause: `flynn ps` lists them, and `flynn env discard` forgets the variables"
            }))
        }
    }
}

/// Prints a deployment's progress. Breaks once the command need not wait any longer.
fn show(progress: &DeploymentProgress, until: WaitUntil) -> ControlFlow<()> {
    if !progress.message.is_empty() {
        show_step(&progress.message);
    } else if let Some(state) = progress.event.job_state.filter(|_| output::stderr_is_terminal()) {
        show_step(&format!("{} {}", progress.event.job_type, state.as_str()));
    }

    if until == WaitUntil::Serving && progress.phase == Some(DeploymentPhase::Serving) {
        show_step("The cluster finishes the deployment, and `flynn deployment` shows the result");
        return ControlFlow::Break(());
    }
    ControlFlow::Continue(())
}

pub(crate) fn show_step(text: &str) {
    let line = format!("==> {}", output::escape_controls(text));
    output::message(&if output::stderr_has_colours() { Style::Busy.paint(&line) } else { line });
}

/// Fails with the missing role if the release has hidden values, which a command must not pass on as the real ones.
pub(crate) async fn check_revealed(controller: &Client, release: &Release) -> Result<(), Failure> {
    if has_hidden_values(release) {
        controller.check_may_reveal(&release.app_id).await?;
    }
    Ok(())
}

/// Like [`check_revealed`], for the value of one variable that the command has asked for.
pub(crate) async fn check_value_revealed(controller: &Client, app: &str, value: &str) -> Result<(), Failure> {
    if value == HIDDEN {
        controller.check_may_reveal(app).await?;
    }
    Ok(())
}

fn has_hidden_values(release: &Release) -> bool {
    let of_processes = release.processes.values().flat_map(|process| process.env.values());
    release.env.values().chain(of_processes).any(|value| value == HIDDEN)
}

/// Like [`current`], with the values of the variables whose names `is_needed` accepts.
pub(crate) async fn current_with(
    controller: &Client,
    app: &str,
    is_needed: impl Fn(&str) -> bool,
) -> Result<Release, Failure> {
    let release = current(controller, app).await?;
    let hidden = release.env.iter().filter(|(name, value)| *value == HIDDEN && is_needed(name));
    let names: Vec<_> = hidden.map(|(name, _)| name.as_str()).collect();
    if names.is_empty() { Ok(release) } else { current(&controller.with_secrets(&names), app).await }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_hidden_value_needs_the_same_variable_in_the_current_release() {
        let release = |json| serde_json::from_value::<Release>(json).unwrap();
        let present = release(json!({ "env": { "A": HIDDEN }, "processes": { "web": { "env": { "B": HIDDEN } } } }));

        for (sent, unfilled) in [
            (json!({ "env": { "A": HIDDEN, "NEW": "1" }, "processes": { "web": { "env": { "B": HIDDEN } } } }), None),
            (json!({ "env": { "B": HIDDEN } }), Some("B")),
            (json!({ "processes": { "web": { "env": { "A": HIDDEN } } } }), Some("A")),
            (json!({ "processes": { "worker": { "env": { "B": HIDDEN } } } }), Some("B")),
        ] {
            assert_eq!(first_unfilled(&release(sent), &present), unfilled);
        }
    }
}
