//! Asks the reconciler what each component needs next.

use flynn_catalogue::{Catalogue, Component};
use flynn_controller_client::{Client, ClientError};
use flynn_reconciler::{ArtifactIds, Inputs, Observed, plan};
use flynn_types::engine::InstanceName;

use crate::Update;
use crate::plan::App;

/// Returns the components of this daemon's catalogue, in the order of their update.
pub(crate) async fn to_update(
    controller: &Client,
    update: &Update,
    images: ArtifactIds,
) -> Result<Vec<App>, ClientError> {
    let inputs = Inputs::read(controller, images).await?;

    let mut apps = Vec::new();
    for component in &Catalogue::own().components {
        let (app, observed) = next_step(controller, component, update, &inputs).await?;
        apps.push(App { pending_probes: pending_probes(component, &observed), ..app });
    }

    for name in controller.instances_in_use().await? {
        apps.push(next_step(controller, &Component::of_instance(name), update, &inputs).await?.0);
    }

    // Programs of the earlier release would take a new component for an operator's system app, which has every right.
    apps.sort_by_key(|app| app.checkpoint.is_new);
    Ok(apps)
}

async fn next_step(
    controller: &Client,
    component: &Component,
    update: &Update,
    inputs: &Inputs,
) -> Result<(App, Observed), ClientError> {
    let checkpoint = update.checkpoint(&component.name);
    let observed = Observed::read(controller, &component.name, checkpoint).await?;
    // An instance that was deleted a moment ago must not come back.
    let is_gone = observed.release.is_none() && InstanceName::parse(&component.name).is_some();
    let app = App {
        checkpoint: checkpoint.cloned().unwrap_or_else(|| observed.checkpoint(&component.name)),
        change: plan::update(component, &observed, checkpoint, inputs).filter(|_| !is_gone),
        is_deploying: observed.is_deploying,
        pending_probes: Vec::new(),
    };
    Ok((app, observed))
}

/// Returns the components that the update has changed, the last one first.
pub(crate) async fn to_roll_back(controller: &Client, update: &Update) -> Result<Vec<App>, ClientError> {
    let inputs = Inputs::read(controller, ArtifactIds::new()).await?;

    // A database server that was deleted meanwhile must not get its jobs back.
    let in_use = controller.instances_in_use().await?;
    let is_deleted = |name: &str| InstanceName::parse(name).is_some_and(|instance| !in_use.contains(&instance));

    let mut apps = Vec::new();
    for checkpoint in update.checkpoints.iter().rev().filter(|checkpoint| !is_deleted(&checkpoint.name)) {
        let observed = Observed::read(controller, &checkpoint.name, Some(checkpoint)).await?;
        apps.push(App {
            checkpoint: checkpoint.clone(),
            change: plan::roll_back(checkpoint, &observed, &inputs),
            is_deploying: observed.is_deploying,
            pending_probes: Vec::new(),
        });
    }
    Ok(apps)
}

fn pending_probes(component: &'static Component, observed: &Observed) -> Vec<&'static str> {
    let mut names = Vec::new();
    for (kind, process) in &component.declaration.processes {
        if let Some(probe) = &process.probe
            && !observed.has_started(kind)
        {
            names.push(probe.name_for(&process.spec.service));
        }
    }
    names
}
