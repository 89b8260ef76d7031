//! The system apps and their images.

use std::collections::BTreeMap;

use flynn_controller_client::{Client, ClientError, DeployError};
use flynn_types::controller::{DeploymentStatus, Release};
use flynn_types::image::Artifact;

use crate::plan::App;
use crate::state::AppImages;

/// Each app with its image, in the order of an update: servers before their clients, and the database last.
const APPS: [(&str, &str); 9] = [
    ("controller", "flynn-system"),
    ("blobstore", "flynn-system"),
    ("logaggregator", "flynn-system"),
    ("router", "flynn-system"),
    ("tarreceive", "flynn-system"),
    ("gitreceive", BUILDER),
    ("taffy", BUILDER),
    ("status", "flynn-system"),
    ("postgres", "postgres"),
];
/// The image of the apps that have the variables of [`STACKS`].
const BUILDER: &str = "gitreceive";
const STACKS: [(&str, &str); 4] = [
    ("SLUGBUILDER_13_IMAGE_ID", "slugbuilder"),
    ("SLUGRUNNER_13_IMAGE_ID", "slugrunner"),
    ("SLUGBUILDER_24_IMAGE_ID", "slugbuilder-24"),
    ("SLUGRUNNER_24_IMAGE_ID", "slugrunner-24"),
];

/// Artifact ids by image name.
pub(crate) type ArtifactIds = BTreeMap<String, String>;

/// Creates the artifacts of a release. The controller returns the existing ones for known images.
pub(crate) async fn register(
    controller: &Client,
    images: BTreeMap<String, Artifact>,
) -> Result<ArtifactIds, ClientError> {
    let mut ids = ArtifactIds::new();
    for (name, image) in images {
        ids.insert(name, controller.create_artifact(&image).await?.id);
    }
    Ok(ids)
}

/// Leaves out the apps that the cluster does not have.
pub(crate) async fn observe(controller: &Client, new: Option<&ArtifactIds>) -> Result<Vec<App>, ClientError> {
    let mut apps = Vec::new();
    for (name, image) in APPS {
        if !controller.app(name).await?.is_some_and(|app| app.is_system()) {
            continue;
        }
        // Read before the release, which changes when a deployment ends.
        let is_deploying = controller.deployments(name).await?.iter().any(|deployment| {
            let is_open = matches!(deployment.status, Some(DeploymentStatus::Pending | DeploymentStatus::Running));
            is_open && !deployment.finished_at.is_some_and(|at| at.is_set())
        });
        let Some(release) = controller.app_release(name).await? else { continue };
        let stacks = STACKS.iter().filter_map(|(name, _)| Some(((*name).to_owned(), release.env.get(*name)?.clone())));
        let current = AppImages { stacks: stacks.collect(), artifacts: release.artifact_ids };
        let desired = new.map(|new| desired(&current, image, new));
        apps.push(App { name: name.to_owned(), current, desired, is_deploying });
    }
    Ok(apps)
}

/// Keeps the images that the release does not have.
fn desired(current: &AppImages, image: &str, new: &ArtifactIds) -> AppImages {
    let mut desired = current.clone();
    if let Some(id) = new.get(image) {
        desired.artifacts = vec![id.clone()];
    }
    if image == BUILDER {
        let stacks = STACKS.iter().filter_map(|(name, image)| Some(((*name).to_owned(), new.get(*image)?.clone())));
        desired.stacks.extend(stacks);
    }
    desired
}

/// Deploys the app's current release with other images, so that the operator's settings stay.
pub(crate) async fn deploy(controller: &Client, app: &str, images: &AppImages) -> Result<(), DeployError> {
    let Release { app_id, mut env, meta, processes, .. } = controller.current_release(app).await?;
    env.retain(|name, _| STACKS.iter().all(|(variable, _)| name != variable));
    env.extend(images.stacks.clone());
    let release =
        Release { app_id, artifact_ids: images.artifacts.clone(), env, meta, processes, ..Release::default() };
    let release = controller.create_release(&release).await?;
    controller.deploy_and_wait(app, &release.id, |_| {}).await
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::Value;

    use super::*;

    #[test]
    fn every_app_and_stack_of_a_new_cluster_is_updated() {
        let steps: Vec<Value> = serde_json::from_str(flynn_bootstrap::STANDARD_MANIFEST).unwrap();
        let apps = steps.iter().filter_map(|step| {
            let image = step["artifacts"][0].as_str()?.strip_prefix("$image_artifact[")?.strip_suffix(']')?;
            Some((step["app"]["name"].as_str()?, image))
        });
        assert_eq!(apps.collect::<BTreeSet<_>>(), APPS.into());
        let variables = steps.iter().filter_map(|step| step["release"]["env"].as_object()).flat_map(|env| env.keys());
        let variables: BTreeSet<_> = variables.map(String::as_str).filter(|name| name.ends_with("_IMAGE_ID")).collect();
        assert_eq!(variables, STACKS.map(|(name, _)| name).into());
    }
}
