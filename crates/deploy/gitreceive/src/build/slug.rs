//! Builds a slug with buildpacks and stores it as an artifact.

use flynn_next_release as next_release;
use flynn_types::build::{BuildOrder, BuildResult, KEEPS_WORKSPACE, MIN_FILE_TIME};
use flynn_types::controller::{NewJob, Release, release_meta};
use flynn_types::image::{Artifact, DEFAULT_ENTRYPOINT, ImageLayer, ImageManifest, ImagePlatform, ImageRootfs};
use flynn_types::parts::{self, PARTS, Parts};

use crate::build::job_callback_api::{BuildJobApi, Report, layer_url};
use crate::build::run_job::{BuildContext, run};
use crate::build::stack_images::Stack;
use crate::build::stack_parts;
use crate::config::Config;
use crate::error::{ReceiveError, controller_error};

/// The slug manifests' directory in the blob store.
const MANIFESTS: &str = "/slugs/images";

/// Builds a slug and also returns the artifact ids for the release.
pub(crate) async fn build(context: &BuildContext<'_>, stack: &Stack) -> Result<(Report, Vec<String>), ReceiveError> {
    let BuildContext { config, app, previous, request, out } = context;
    if let Some(hint) = config.stacks.upgrade_hint(stack) {
        out.print_line(&hint);
    }
    let env = next_release::env(*previous, &request.changes);
    let last_slug = last_slug(config, *previous).await?;
    let builder = config.controller.artifact(stack.builder.as_str()).await;
    let offered = parts::offered_by(&builder.map_err(controller_error("find the stack"))?.unwrap_or_default());
    let mut chosen = stack_parts::initial(&offered, &env, last_slug.as_ref())?;

    // The hosts have the base of the stack from the start. They may lack an app's earlier parts after a restore or an import.
    if chosen != Some(Parts::new()) {
        stack_parts::download(context, stack, chosen.as_ref(), &chosen.clone().unwrap_or_default()).await?;
    }

    let order = BuildOrder {
        app_id: app.id.clone(),
        app_name: app.name.clone(),
        source_version: request.revision.clone(),
        stack: stack.name.to_owned(),
        buildpack_url: env.get("BUILDPACK_URL").cloned().unwrap_or_default(),
        env,
        ssh_client_key: config.ssh_client_key.expose().clone(),
        ssh_client_hosts: config.ssh_client_hosts.clone(),
        layers: reusable_layers(config, last_slug),
    };
    // The same commit may give other files when it is built again. Browsers notice that only by a later time.
    let rebuilt = previous.filter(|release| release.meta.get(release_meta::COMMIT) == Some(&request.revision));
    let min_time = rebuilt.map(|_| (MIN_FILE_TIME.to_owned(), chrono::Utc::now().timestamp().to_string()));
    let job = NewJob {
        env: min_time.into_iter().collect(),
        meta: [(KEEPS_WORKSPACE.to_owned(), "true".to_owned())].into(),
        artifact_ids: vec![stack.builder.to_string()],
        args: ["/usr/bin/flynn-system", "build"].map(str::to_owned).into(),
        ..NewJob::default()
    };

    // Each round adds a part, so this ends.
    let report = loop {
        let absent = chosen.as_ref().map(|chosen| &offered - chosen).unwrap_or_default();
        let api =
            BuildJobApi::open(config, order.clone(), None, absent, request).await.map_err(ReceiveError::Listen)?;
        let mut job = job.clone();
        job.meta.extend(metadata_of(chosen.as_ref()));
        run(context, &api, job).await?;

        let requested = api.requested_parts();
        let Some(chosen) = chosen.as_mut().filter(|_| !requested.is_empty()) else {
            break api.report().ok_or(ReceiveError::NoResult)?;
        };
        out.print_line(&format!("-----> Adding {} to the app's stack", stack_parts::to_text(&requested)));
        chosen.extend(requested.iter().cloned());
        stack_parts::download(context, stack, Some(chosen), &requested).await?;
    };

    out.waits_for("the image to be stored");
    let slug = create_artifact(config, &report.result, chosen.as_ref()).await?;
    Ok((report, vec![stack.runner.to_string(), slug]))
}

async fn last_slug(config: &Config, previous: Option<&Release>) -> Result<Option<Artifact>, ReceiveError> {
    let Some(slug) = previous.and_then(|release| release.artifact_ids.get(1)) else { return Ok(None) };
    config.controller.artifact(slug).await.map_err(controller_error("find the last slug"))
}

/// Returns the layers of a slug, if they are in this blob store.
fn reusable_layers(config: &Config, slug: Option<Artifact>) -> Vec<ImageLayer> {
    let slug = slug.filter(|slug| slug.layer_url_template == layer_url(&config.blobstore));
    let rootfs = slug.and_then(|slug| slug.manifest).and_then(|manifest| manifest.rootfs.into_iter().next());
    rootfs.map(|rootfs| rootfs.layers).unwrap_or_default()
}

fn metadata_of(chosen: Option<&Parts>) -> Option<(String, String)> {
    chosen.map(|chosen| (PARTS.to_owned(), parts::to_list(chosen)))
}

/// Returns the id of the image that was built.
async fn create_artifact(
    config: &Config,
    result: &BuildResult,
    chosen: Option<&Parts>,
) -> Result<String, ReceiveError> {
    let manifest = ImageManifest {
        // Here, the choice travels with the slug into every release, export and backup.
        meta: metadata_of(chosen).into_iter().collect(),
        entrypoints: [(DEFAULT_ENTRYPOINT.to_owned(), result.entrypoint.clone())].into(),
        rootfs: vec![ImageRootfs { platform: Some(ImagePlatform::default()), layers: result.layers.clone() }],
        ..ImageManifest::default()
    };
    let id = manifest.id();
    let text = manifest.canonical_json();
    let name = format!("{MANIFESTS}/{id}.json");
    let size = i64::try_from(text.len()).unwrap_or(i64::MAX);
    config.blobstore.put(&name, text.into()).await.map_err(ReceiveError::Store)?;
    let kinds: Vec<_> = result.process_types.keys().map(String::as_str).collect();
    let artifact = Artifact {
        kind: "flynn".to_owned(),
        uri: config.blobstore.url(&name),
        meta: [("blobstore", "true".to_owned()), ("slugbuilder.process_types", kinds.join(","))]
            .map(|(key, value)| (key.to_owned(), value))
            .into(),
        manifest: Some(manifest),
        hashes: [("sha512_256".to_owned(), id)].into(),
        size,
        layer_url_template: layer_url(&config.blobstore),
        ..Artifact::default()
    };
    // Equal code builds an equal image, so the controller may return an existing artifact.
    let created = config.controller.create_artifact(&artifact).await;
    Ok(created.map_err(controller_error("create the image's artifact"))?.id)
}
