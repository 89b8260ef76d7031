//! Restores components that were stopped or deleted. It needs the controller, but no router.

use std::collections::BTreeMap;
use std::path::Path;

use flynn_catalogue::{Catalogue, Component, Variable};
use flynn_cluster_client::Cluster;
use flynn_controller_client::Client as Controller;
use flynn_reconciler::{ArtifactIds, Inputs, Observed, plan, register_images};
use flynn_types::error::with_causes;
use flynn_types::image::Artifact;

use crate::error::{Error, Result};

/// A component that still needs a change after this many is being changed by someone else.
const MAX_CHANGES: usize = 10;

/// Restores as many components as it can, and then fails with the problems of the others.
pub(crate) async fn restore(
    cluster: &Cluster,
    images: &Path,
    dry_run: bool,
    report: &mut impl FnMut(&str),
) -> Result<()> {
    let controller = cluster.controller().await?;
    let mut inputs = Inputs::read(&controller, ArtifactIds::new()).await?;
    let is_updating = cluster.running_update().await?.is_some();

    // The critical components go first, because the others get their databases from them.
    let mut components: Vec<_> = Catalogue::own().active().collect();
    components.sort_by_key(|component| !component.critical);

    let mut problems = Vec::new();
    for component in components {
        let observed = Observed::read(&controller, &component.name, None).await?;
        // A deployment moves jobs between releases, and an update adds and removes the new components itself.
        if observed.is_deploying || (is_updating && !component.is_original()) {
            continue;
        }
        if plan::repair(component, &observed, &inputs).is_none() {
            continue;
        }
        if dry_run {
            report(&format!("would restore {}", component.name));
            continue;
        }

        if observed.release.is_none() {
            inputs.images = register_images(&controller, read_images(images, component)?).await?;
        }
        if let Err(err) = restore_one(&controller, component, &inputs, report).await {
            problems.push(format!("{} cannot be restored: {}", component.name, with_causes(&err)));
        }
    }

    if problems.is_empty() { Ok(()) } else { Err(Error::Message(problems.join("\n"))) }
}

async fn restore_one(
    controller: &Controller,
    component: &Component,
    inputs: &Inputs,
    report: &mut impl FnMut(&str),
) -> Result<()> {
    let name = &component.name;
    for _ in 0..MAX_CHANGES {
        let observed = Observed::read(controller, name, None).await?;
        let Some(change) = plan::repair(component, &observed, inputs) else { return Ok(()) };

        report(&change.describe(name));
        change.apply(controller, name).await.map_err(|err| Error::Message(with_causes(&err)))?;
    }
    Err(Error::Message("it keeps changing".to_owned()))
}

/// Reads the artifacts of a component's images. Missing files are left out, because only some images are required.
fn read_images(dir: &Path, component: &Component) -> Result<BTreeMap<String, Artifact>> {
    let mut names = vec![&component.image];
    for variable in component.declaration.env.values() {
        if let Variable::Image { image } = variable {
            names.push(image);
        }
    }

    let mut images = BTreeMap::new();
    for name in names {
        let path = dir.join(format!("{name}.json"));
        match std::fs::read(&path).and_then(|json| Ok(serde_json::from_slice(&json)?)) {
            Ok(artifact) => drop(images.insert(name.clone(), artifact)),
            Err(err) if err.kind() == std::io::ErrorKind::NotFound => {}
            Err(err) => return Err(Error::Message(format!("cannot read {}: {err}", path.display()))),
        }
    }
    Ok(images)
}

/// Returns the process types that should have a job and have no registered one, as `APP.TYPE`.
pub(crate) async fn missing_processes(cluster: &Cluster) -> Result<Vec<String>> {
    let mut missing = Vec::new();
    for formation in cluster.controller().await?.active_formations().await? {
        let Some(component) = formation.app.as_ref().and_then(Component::of) else { continue };

        for (kind, process) in &component.declaration.processes {
            let should_run = formation.processes.get(kind).is_some_and(|count| *count > 0);
            if should_run && cluster.discoverd.instances(&process.spec.service).await?.is_empty() {
                missing.push(format!("{}.{kind}", component.name));
            }
        }
    }
    Ok(missing)
}
