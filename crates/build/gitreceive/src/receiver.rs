//! From code to a running app.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use flynn_blobstore_client::Blobstore;
use flynn_controller_client::{Client, ClientError};
use flynn_types::build::{BUILD_URL, BuildOrder, BuildResult};
use flynn_types::controller::{App, NewJob, Processes, Release, release_meta};
use flynn_types::host::metadata;
use flynn_types::image::{Artifact, DEFAULT_ENTRYPOINT, ImageLayer, ImageManifest, ImagePlatform, ImageRootfs};
use flynn_types::resource::{ResourceType, Resources};
use flynn_types::router::RouteKind;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::build::{BuildJobApi, StageJob, layer_url};
use crate::container::{self, ContainerError};
use crate::contents::Contents;
use crate::deploy::{self, DeployError};
use crate::formation::{self, SiteRemoved};
use crate::history;
use crate::job::{self, JobError};
use crate::output::Output;
use crate::parts;
use crate::release::{self, BUILDER, Changes, RELEASE_PHASE, WEB};
use crate::source::{self, GitLocation, Origin, SourceError, Ssh};
use crate::stack::{Stack, Stacks, UnknownStack};

/// Where the blob store has manifests of slugs.
const MANIFESTS: &str = "/slugs/images";
/// A build that says nothing for so long hangs.
const BUILD_IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
/// Migrations of a database may take as long as they need.
const RELEASE_COMMAND_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);
/// Bytes for what a build installs, where the app says nothing else: other jobs have much less.
const DISK: i64 = 16 << 30;

/// What builds and deployments need.
#[derive(Clone, Debug)]
pub struct Config {
    pub controller: Client,
    pub blobstore: Blobstore,
    /// Takes layers and images in (`flynn_docker_receive`).
    pub images: flynn_http::Client,
    pub stacks: Stacks,
    /// Where jobs reach this process.
    pub ip: IpAddr,
    /// Of the job that this process is: builds of apps that have no release yet are its jobs, too.
    pub release_id: String,
    /// Bytes that builds get where the app says nothing else.
    pub build_memory: Option<i64>,
    /// For code that is fetched by SSH.
    pub ssh_client_key: String,
    pub ssh_client_hosts: String,
}

impl Config {
    pub(crate) fn ssh(&self) -> Ssh<'_> {
        Ssh { key: &self.ssh_client_key, hosts: &self.ssh_client_hosts }
    }
}

/// What is to be deployed.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// Id or name.
    pub app: String,
    /// What names this state of the code.
    pub revision: String,
    pub changes: Changes,
    /// An uncompressed tar.
    pub source: PathBuf,
}

impl Delivery {
    /// Code that came by git, as a file in `folder`.
    pub(crate) async fn of_commit(
        config: &Config,
        app_id: &str,
        commit: &str,
        place: &GitLocation<'_>,
        folder: &Path,
    ) -> Result<Self, SourceError> {
        let source = folder.join("source.tar");
        source::archive(place, commit, &source, config.ssh()).await?;
        let changes = Changes::of_code(&[(release_meta::COMMIT, commit)]);
        Ok(Self { app: app_id.to_owned(), revision: commit.to_owned(), changes, source })
    }

    /// Code that is fetched from somewhere else, as a file in `folder`. `job` is who does that.
    pub async fn of_origin(
        config: &Config,
        app: &str,
        origin: &Origin,
        job: &str,
        folder: &Path,
    ) -> Result<Self, SourceError> {
        let (source, clone) = (folder.join("source.tar"), folder.join("clone"));
        std::fs::create_dir(&clone)?;
        let commit = source::fetch(origin, &clone, config.ssh()).await?;
        source::archive(&GitLocation::below(&clone), &commit, &source, config.ssh()).await?;
        let Origin { url, branch, revision } = origin;
        let changes = Changes::of_code(&[
            (release::CLONE_URL, url),
            (release::BRANCH, branch),
            (release::REVISION, revision),
            (release::JOB, job),
        ]);
        Ok(Self { app: app.to_owned(), revision: revision.clone(), changes, source })
    }
}

/// Why nothing was deployed.
#[derive(Debug, thiserror::Error)]
pub enum ReceiveError {
    #[error("there is no app {0:?}")]
    UnknownApp(String),
    #[error(transparent)]
    Stack(#[from] UnknownStack),
    #[error("cannot {what}")]
    Controller { what: &'static str, source: ClientError },
    #[error(transparent)]
    Container(#[from] ContainerError),
    #[error("cannot store the image")]
    Store(#[source] ClientError),
    #[error("cannot listen for the build")]
    Listen(#[source] std::io::Error),
    #[error("the build did not come to an end")]
    Job(#[source] JobError),
    #[error("the build failed with exit status {0}")]
    Build(i32),
    #[error("the build ended without a result")]
    NoResult,
    #[error("the build was stopped: nobody waits for it any more")]
    Cancelled,
    #[error("the release command failed with exit status {0}: the app goes on as it was")]
    ReleasePhase(i32),
    #[error(transparent)]
    SiteRemoved(#[from] SiteRemoved),
    #[error(transparent)]
    Deploy(#[from] DeployError),
}

fn asking(what: &'static str) -> impl FnOnce(ClientError) -> ReceiveError {
    move |source| ReceiveError::Controller { what, source }
}

/// Builds and deploys. A build ends when `cancelled` is; what comes after it does not. What it says is kept.
pub async fn receive(
    config: &Config,
    delivery: &Delivery,
    out: &Output,
    cancelled: &CancellationToken,
) -> Result<(), ReceiveError> {
    let app = config.controller.app(&delivery.app).await.map_err(asking("find the app"))?;
    let app = app.ok_or_else(|| ReceiveError::UnknownApp(delivery.app.clone()))?;
    let received = build_and_deploy(config, &app, delivery, out, cancelled).await;
    let mut text = out.kept();
    if let Err(err) = &received {
        text.extend_from_slice(format!("ERROR: {}\n", flynn_types::error::with_causes(err)).as_bytes());
    }
    history::keep(&config.blobstore, &app.id, &delivery.revision, received.is_ok(), text).await;
    received
}

async fn build_and_deploy(
    config: &Config,
    app: &App,
    delivery: &Delivery,
    out: &Output,
    cancelled: &CancellationToken,
) -> Result<(), ReceiveError> {
    let controller = &config.controller;
    let previous = controller.app_release(&app.id).await.map_err(asking("find the app's release"))?;
    let stack = config.stacks.of(previous.as_ref())?;
    let env = release::env(previous.as_ref(), &delivery.changes);
    let contents = Contents::of(&delivery.source).await.map_err(ContainerError::Read)?;
    let begin = Instant::now();
    out.say(&format!("-----> Building {}...", app.name));
    if let Some(warning) = contents.warning() {
        out.say(&warning);
    }
    let dockerfile = container::dockerfile(contents, previous.as_ref(), &env)?;
    let site = BuildContext { config, app, previous: previous.as_ref(), delivery, out };
    let (result, artifacts) = match &dockerfile {
        Some(text) => parts::build(&site, text, env, cancelled).await?,
        None => cancelled.run_until_cancelled(build(&site, &stack)).await.ok_or(ReceiveError::Cancelled)??,
    };
    let built = begin.elapsed();

    out.say("-----> Creating release...");
    // Somebody may have changed the app's environment or limits during the build.
    deploy::wait_for_others(controller, app, out).await?;
    let previous = controller.app_release(&app.id).await.map_err(asking("find the app's release"))?;
    let next =
        release::next((&app.id, &app.name), previous.as_ref(), &delivery.changes, &stack.name, &result, artifacts);
    let running = deploy::counts(controller, app, previous.as_ref()).await?;
    for warning in formation::check_removed(running.as_ref().unwrap_or(&Processes::new()), &next)? {
        out.say(&warning);
    }
    let next = controller.create_release(&next).await.map_err(asking("create the release"))?;
    prepare(config, app, &next, out).await?;
    deploy::deploy(controller, app, running.is_none(), &next, out, cancelled).await?;
    out.say("=====> Application deployed");
    let times = format!("build {}, deployment {}", seconds(built), seconds(begin.elapsed() - built));
    let running = running.unwrap_or_else(|| [(WEB.to_owned(), 1)].into());
    let is_site = next.processes.contains_key(WEB) && running.get(WEB).is_some_and(|count| *count > 0);
    match if is_site { address(controller, app).await } else { None } {
        Some(url) => out.say(&format!("       {url} ({times})")),
        None => out.say(&format!("       {times}")),
    }
    if let Some(hint) = formation::idle(&running, &next) {
        out.say(&hint);
    }
    Ok(())
}

fn seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}

/// What is built, and who reads of it.
pub(crate) struct BuildContext<'a> {
    pub(crate) config: &'a Config,
    pub(crate) app: &'a App,
    pub(crate) previous: Option<&'a Release>,
    pub(crate) delivery: &'a Delivery,
    pub(crate) out: &'a Output,
}

/// Builds a slug; gives the ids of the images that the release has, too.
async fn build(site: &BuildContext<'_>, stack: &Stack) -> Result<(BuildResult, Vec<String>), ReceiveError> {
    let BuildContext { config, app, previous, delivery, .. } = site;
    let env = release::env(*previous, &delivery.changes);
    let order = BuildOrder {
        app_id: app.id.clone(),
        app_name: app.name.clone(),
        source_version: delivery.revision.clone(),
        stack: stack.name.clone(),
        buildpack_url: env.get("BUILDPACK_URL").cloned().unwrap_or_default(),
        env,
        ssh_client_key: config.ssh_client_key.clone(),
        ssh_client_hosts: config.ssh_client_hosts.clone(),
        layers: last_layers(config, *previous).await?,
    };
    let job = NewJob {
        artifact_ids: vec![stack.builder.clone()],
        args: ["/usr/bin/flynn-system", "build"].map(str::to_owned).into(),
        ..NewJob::default()
    };
    let result = run(site, order, None, job).await?.ok_or(ReceiveError::NoResult)?;
    let slug = create_artifact(config, &result).await?;
    Ok((result, vec![stack.runner.clone(), slug]))
}

/// Layers of the slug that an app runs, if it is one of ours: above the stack's image.
async fn last_layers(config: &Config, previous: Option<&Release>) -> Result<Vec<ImageLayer>, ReceiveError> {
    let Some(slug) = previous.and_then(|release| release.artifact_ids.get(1)) else { return Ok(Vec::new()) };
    let slug = config.controller.artifact(slug).await.map_err(asking("find the last slug"))?;
    let slug = slug.filter(|slug| slug.layer_url_template == layer_url(&config.blobstore));
    let rootfs = slug.and_then(|slug| slug.manifest).and_then(|manifest| manifest.rootfs.into_iter().next());
    Ok(rootfs.map(|rootfs| rootfs.layers).unwrap_or_default())
}

/// Runs the job of a build, which says what is its own; gives the slug, if it made one.
pub(crate) async fn run(
    site: &BuildContext<'_>,
    order: BuildOrder,
    container: Option<StageJob>,
    job: NewJob,
) -> Result<Option<BuildResult>, ReceiveError> {
    let BuildContext { config, app, previous, delivery, out } = site;
    let api = BuildJobApi::open(config, order, container, &delivery.source).await.map_err(ReceiveError::Listen)?;
    let job = NewJob {
        release_id: previous.map_or_else(|| config.release_id.clone(), |release| release.id.clone()),
        env: BTreeMap::from([(BUILD_URL.to_owned(), api.url.clone())]),
        meta: BTreeMap::from([(metadata::TYPE.to_owned(), BUILDER.to_owned())]),
        resources: resources(config.build_memory, *previous),
        disable_log: true,
        partition: "background".to_owned(),
        ..job
    };
    match job::run(&config.controller, &app.id, &job, BUILD_IDLE_TIMEOUT, out).await.map_err(ReceiveError::Job)? {
        0 => Ok(api.result()),
        status => Err(ReceiveError::Build(status)),
    }
}

/// Returns a build's limits: the app's own memory or the cluster's default, and more scratch disk than other jobs get.
fn resources(usual_memory: Option<i64>, previous: Option<&Release>) -> Resources {
    let known = previous.and_then(|release| release.processes.get(BUILDER));
    let mut resources = known.map(|builder| builder.resources.clone()).unwrap_or_default();
    if let (None, Some(memory)) = (resources.limit(ResourceType::Memory), usual_memory) {
        resources.set_limit(ResourceType::Memory, memory);
    }
    let disk = ResourceType::TempDisk;
    // A process type of which anything is said has the default of all jobs for the rest.
    if resources.limit(disk).is_none_or(|limit| Some(limit) == disk.default_limit()) {
        resources.set_limit(disk, DISK);
    }
    resources
}

/// Gives the id of the image that was built.
async fn create_artifact(config: &Config, result: &BuildResult) -> Result<String, ReceiveError> {
    let manifest = ImageManifest {
        entrypoints: [(DEFAULT_ENTRYPOINT.to_owned(), result.entrypoint.clone())].into(),
        rootfs: vec![ImageRootfs { platform: Some(ImagePlatform::default()), layers: result.layers.clone() }],
        ..ImageManifest::default()
    };
    let (id, text) = (manifest.id(), manifest.canonical_json());
    let (name, size) = (format!("{MANIFESTS}/{id}.json"), i64::try_from(text.len()).unwrap_or(i64::MAX));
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
    // The same code gives the same image, which the controller may know by another id.
    let created = config.controller.create_artifact(&artifact).await;
    Ok(created.map_err(asking("create the image's artifact"))?.id)
}

/// Runs what must be done before the release gets jobs, such as migrations of a database.
async fn prepare(config: &Config, app: &App, release: &Release, out: &Output) -> Result<(), ReceiveError> {
    let Some(process) = release.processes.get(RELEASE_PHASE) else { return Ok(()) };
    out.say("-----> Running the release command...");
    let job = NewJob {
        release_id: release.id.clone(),
        release_env: true,
        args: process.args.clone(),
        env: process.env.clone(),
        meta: BTreeMap::from([(metadata::TYPE.to_owned(), RELEASE_PHASE.to_owned())]),
        resources: process.resources.clone(),
        ..NewJob::default()
    };
    match job::run(&config.controller, &app.id, &job, RELEASE_COMMAND_TIMEOUT, out).await.map_err(ReceiveError::Job)? {
        0 => Ok(()),
        status => Err(ReceiveError::ReleasePhase(status)),
    }
}

/// Where browsers find the app.
async fn address(controller: &Client, app: &App) -> Option<String> {
    let routes = controller.app_routes(&app.id).await.ok()?;
    let route = routes.iter().find(|route| route.kind == RouteKind::Http && !route.domain.starts_with('*'))?;
    let encrypted = route.certificate.is_some() || !route.tls_cert.is_empty();
    Some(format!("{}://{}{}", if encrypted { "https" } else { "http" }, route.domain, route.path))
}

#[cfg(test)]
mod tests {
    use flynn_types::controller::ProcessType;

    use super::*;

    #[test]
    fn builds_have_what_the_app_says_or_else_the_cluster() {
        let limits = |usual, said: Option<&str>| {
            let builder = said.map(|said| {
                let resources = Resources::parse(said).unwrap();
                ProcessType { resources, ..ProcessType::default() }
            });
            let processes = builder.map(|builder| (BUILDER.to_owned(), builder)).into_iter().collect();
            let given = resources(usual, Some(&Release { processes, ..Release::default() }));
            [ResourceType::Memory, ResourceType::TempDisk].map(|kind| given.limit(kind))
        };
        assert_eq!(limits(None, None), [None, Some(DISK)]);
        assert_eq!(limits(Some(2 << 30), None), [Some(2 << 30), Some(DISK)]);
        assert_eq!(limits(Some(2 << 30), Some("memory=500MB")), [Some(500 << 20), Some(DISK)]);
        assert_eq!(limits(None, Some("temp_disk=1GB"))[1], Some(1 << 30));
    }
}
