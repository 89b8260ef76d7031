//! Registers apps and artifacts with the controller.

use flynn_controller_client::Client as Controller;
use flynn_types::controller::{App, Formation};
use flynn_types::image::Artifact;
use serde::Deserialize;

use super::outcome::Outcome;
use super::resource;
use crate::context::Context;
use crate::error::{Result, ResultExt as _, failure};
use crate::records::AppState;

/// Registers an app that is already running with the controller.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct AddApp {
    /// Overrides for the app of `from_step`, such as its strategy.
    app: App,
    from_step: String,
}

impl AddApp {
    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
        if context.is_done() {
            return Outcome::secret(&context.own_output::<AppState>()?);
        }
        let mut app_state: AppState = context.output_of(&self.from_step)?;
        let App { strategy, deploy_timeout, meta, .. } = self.app;
        if !strategy.is_empty() {
            app_state.app.strategy = strategy;
        }
        if deploy_timeout != 0 {
            app_state.app.deploy_timeout = deploy_timeout;
        }
        app_state.app.meta.extend(meta);
        let controller = context.controller().await?;
        create(&mut app_state, &controller).await?;
        resource::record(&app_state, &controller).await?;
        let formation = Formation {
            app_id: app_state.app.id.clone(),
            release_id: app_state.release.id.clone(),
            processes: app_state.processes.clone(),
            ..Formation::default()
        };
        controller
            .put_formation(&formation)
            .await
            .with_context(|| format!("set the formation of app {}", app_state.app.name))?;
        set_current_release(&app_state, &controller).await?;
        Outcome::secret(&app_state)
    }
}

/// Creates app, artifacts and release, or finds those of an earlier run.
pub(crate) async fn create(app_state: &mut AppState, controller: &Controller) -> Result<()> {
    let name = app_state.app.name.clone();
    match controller.create_app(&App { release_id: String::new(), ..app_state.app.clone() }).await {
        Ok(_) => {}
        Err(err) if err.status() == Some(409) => {
            let found = controller.app(&name).await.with_context(|| format!("find app {name}"))?;
            if found.is_none_or(|app| app.id != app_state.app.id) {
                return Err(failure(format!("the controller has another app named {name}")));
            }
        }
        Err(err) => return Err(err).with_context(|| format!("create app {name}")),
    }
    for artifact in &mut app_state.artifacts {
        // Apps of the same image share one.
        let created = controller.create_artifact(artifact).await;
        artifact.id = created.with_context(|| format!("create an artifact of app {name}"))?.id;
    }
    app_state.release.artifact_ids = app_state.artifacts.iter().map(|artifact| artifact.id.clone()).collect();
    match controller.create_release(&app_state.release).await {
        Err(err) if err.status() == Some(409) => Ok(()),
        created => created.map(drop).with_context(|| format!("create the release of app {name}")),
    }
}

pub(crate) async fn set_current_release(app_state: &AppState, controller: &Controller) -> Result<()> {
    let set = controller.set_app_release(&app_state.app.id, &app_state.release.id).await;
    set.with_context(|| format!("set the release of app {}", app_state.app.name))
}

/// Registers an image with the controller.
#[derive(Deserialize)]
pub(crate) struct CreateArtifact {
    artifact: Artifact,
}

impl CreateArtifact {
    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
        let created = context.controller().await?.create_artifact(&self.artifact).await;
        let created = created.with_context(|| format!("create the artifact {}", self.artifact.uri))?;
        let data = serde_json::to_value(created).with_context(|| "serialize the artifact".into())?;
        Ok(Outcome { data, ..Outcome::empty() })
    }
}
