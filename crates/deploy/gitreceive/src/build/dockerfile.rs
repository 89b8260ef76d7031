//! Builds an image from a Dockerfile (`flynn_dockerfile`). Each stage runs in its own job, whose file system is the
//! image so far. Cached steps are skipped.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufReader;
use std::sync::Arc;

use flynn_dockerfile::{
    Base, BuildStage, Digests, Dockerfile, IgnoreRules, Image, Order, Sources, StagePlan, WORK_DIR, builder_layer,
};
use flynn_tasks::blocking;
use flynn_types::build::{BuildKind, BuildOrder, BuildResult};
use flynn_types::controller::{NewJob, VolumeReq};
use flynn_types::error::with_causes;
use flynn_types::id::{AppId, ArtifactId};
use flynn_types::image::ImageLayer;
use flynn_types::parts::Parts;
use futures_util::StreamExt as _;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt as _;
use tokio_util::sync::CancellationToken;

use crate::build::choose_builder::DockerfileError;
use crate::build::docker_receive_client;
use crate::build::dockerfile_cache::{self, BuildCache};
use crate::build::job_callback_api::{BuildJobApi, Progress, Report, StageJob};
use crate::build::run_job::{BuildContext, run};
use crate::build::source_scan::DockerSource;
use crate::error::ReceiveError;

/// The only process type of a Dockerfile build.
const PROCESS: &str = "web";
const BUFFER_SIZE: usize = 256 << 10;

/// Builds the image and also returns its artifact id. `variables` is the app's environment. Steps that finish before a
/// cancellation are cached.
pub(crate) async fn build(
    context: &BuildContext<'_>,
    source: DockerSource,
    variables: BTreeMap<String, String>,
    cancelled: &CancellationToken,
) -> Result<(Report, Vec<String>), ReceiveError> {
    let (report, artifacts, image) = build_image(context, source, "", variables, cancelled).await?;
    for warning in context.config.controller.missing_volume_warnings(&context.app.id, PROCESS, &image.volumes).await {
        context.out.print_line(&format!(" !     {warning}"));
    }
    Ok((report, artifacts))
}

/// Like [`build`], up to the stage `target` unless that is empty. Also returns the image's settings.
pub(crate) async fn build_image(
    context: &BuildContext<'_>,
    DockerSource { text, ignored }: DockerSource,
    target: &str,
    variables: BTreeMap<String, String>,
    cancelled: &CancellationToken,
) -> Result<(Report, Vec<String>, Image), ReceiveError> {
    let mut file = Dockerfile::parse(&text).map_err(DockerfileError::from)?;
    if !target.is_empty() {
        let last = file
            .stages
            .iter()
            .position(|stage| stage.name.as_ref().is_some_and(|name| name.eq_ignore_ascii_case(target)));
        let last = last.ok_or_else(|| DockerfileError::Invalid(format!("the Dockerfile has no stage {target}")))?;
        file.stages.truncate(last + 1);
    }

    let plan = file.plan(&variables).map_err(DockerfileError::from)?;
    // The Dockerfile of `rails new` expects the secret from the environment.
    let is_rails = text.contains("SECRET_KEY_BASE_DUMMY") && !variables.contains_key("RAILS_MASTER_KEY");
    let secrets = is_rails.then(|| "SECRET_KEY_BASE".to_owned()).into_iter().collect();
    let source = context.request.source.clone();
    let rules = IgnoreRules::parse(&ignored).map_err(DockerfileError::Invalid)?;
    let digests = blocking(move || Digests::read(BufReader::with_capacity(BUFFER_SIZE, File::open(source)?), &rules));
    let digests = digests.await.flatten().map_err(DockerfileError::Read)?;
    let order = Order { dockerfile: text, ignored, variables, ..Order::default() };
    let app_id = AppId::new(&context.app.id);
    let old_cache = BuildCache::read(&context.config.blobstore, &app_id).await;
    let dir = tempfile::tempdir().map_err(DockerfileError::Read)?;
    let mut build = DockerfileBuild {
        context,
        app_id,
        file,
        order,
        digests,
        dir,
        old_cache,
        new_cache: BuildCache::default(),
        images: Vec::new(),
        outputs: Vec::new(),
        keys: Vec::new(),
        running_job: None,
    };
    let built = cancelled.run_until_cancelled(build.run(plan)).await.unwrap_or(Err(ReceiveError::Cancelled));
    // A failed build's finished steps are cached too.
    build.save_cache(built.is_ok()).await;
    let (image, artifact) = built?;
    let result = BuildResult {
        kind: BuildKind::Container,
        process_types: [(PROCESS.to_owned(), String::new())].into(),
        ports: image.ports(),
        ..BuildResult::default()
    };
    Ok((Report { result, secrets }, vec![artifact.to_string()], image))
}

/// A build in progress.
struct DockerfileBuild<'a> {
    context: &'a BuildContext<'a>,
    app_id: AppId,
    file: Dockerfile,
    /// The fields that the orders of all stages share.
    order: Order,
    /// The digests of the source files.
    digests: Digests,
    /// Holds each stage's outputs in a file named after the stage's number.
    dir: tempfile::TempDir,
    old_cache: BuildCache,
    /// The entries that this build created or reused.
    new_cache: BuildCache,
    /// The image of each finished stage.
    images: Vec<Image>,
    /// The digests of each stage's outputs, by path.
    outputs: Vec<BTreeMap<String, String>>,
    /// Each stage's final cache key, if it is cacheable.
    keys: Vec<Option<String>>,
    /// The running job's progress and the cache keys of its steps.
    running_job: Option<(Arc<Mutex<Progress>>, Vec<String>)>,
}

impl DockerfileBuild<'_> {
    async fn run(&mut self, plan: Vec<BuildStage>) -> Result<(Image, ArtifactId), ReceiveError> {
        for (number, stage) in plan.into_iter().enumerate() {
            self.build_stage(number, stage).await?;
        }
        let image = self.images.pop().ok_or(ReceiveError::NoResult)?;
        self.context.out.waits_for("the image to be stored");
        let artifact = docker_receive_client::create(self.context.config, &image).await?;
        Ok((image, artifact))
    }

    async fn build_stage(&mut self, number: usize, mut stage: BuildStage) -> Result<(), ReceiveError> {
        let base = match &stage.base {
            Base::Scratch => Image::default(),
            Base::Stage(number) => self.images[*number].clone(),
            Base::Image(name) => {
                self.context.out.waits_for(&format!("the download of {name}"));
                docker_receive_client::fetch(self.context, name).await?
            }
        };
        self.file.insert_triggers(&stage, &base).map_err(DockerfileError::from)?;
        let sources = Sources { code: &self.digests, outputs: &self.outputs };
        let stage_plan =
            self.file.plan_stage(&stage, &base, &self.order.variables, sources).map_err(DockerfileError::from)?;
        let last = stage_plan.keys.get(stage_plan.steps).cloned();
        let (done, mut layers) = self.cached_layers(&stage_plan, &base).await?;
        let mut outputs = match &last {
            Some(key) => self.cached_outputs(key, &stage).await?,
            None => None,
        };
        let has_files = outputs.is_some() || stage.outputs.is_empty();
        let is_done = has_files && (done == stage_plan.steps || !stage.is_image);
        let skipped = if is_done { stage_plan.steps } else { done };
        if skipped > 0 {
            self.context
                .out
                .print_line(&format!("-----> {skipped} of {} steps were done by an earlier build", stage_plan.steps));
        }
        if !is_done {
            stage.sources = self.file.remaining_sources(&stage, done);
            for source in stage.sources.values() {
                self.fetch_outputs(*source).await?;
            }
            let order = Order { stage: stage.clone(), base, done, ..self.order.clone() };
            layers = self.run_stage_job(number, order, layers, &stage_plan).await?;
            if !stage.outputs.is_empty() {
                outputs = Some(self.store_outputs(number, &stage, last.as_deref()).await?);
            }
        }
        self.images.push(Image { layers, ..stage_plan.image });
        self.outputs.push(outputs.unwrap_or_default());
        self.keys.push(last);
        Ok(())
    }

    /// Returns the number of cached steps and the layers after them.
    async fn cached_layers(
        &mut self,
        stage_plan: &StagePlan,
        base: &Image,
    ) -> Result<(usize, Vec<ImageLayer>), DockerfileError> {
        let mut found = None;
        for (steps, key) in stage_plan.keys.iter().enumerate().rev() {
            let Some(layers) = self.old_cache.layers.get(key) else { continue };
            if found.is_none() {
                let mut all_exist = true;
                for layer in layers.iter().filter(|layer| !base.layers.contains(layer)) {
                    all_exist =
                        all_exist && docker_receive_client::layer_exists(self.context.config, &layer.id).await?;
                }
                found = all_exist.then(|| (steps, layers.clone()));
            }
            if found.is_some() {
                self.new_cache.layers.insert(key.clone(), layers.clone());
            }
        }
        if let Some(first) = stage_plan.keys.first() {
            self.new_cache.layers.insert(first.clone(), base.layers.clone());
        }
        Ok(found.filter(|(steps, _)| *steps > 0).unwrap_or_else(|| (0, base.layers.clone())))
    }

    /// Returns the digests of a stage's outputs if they are cached.
    async fn cached_outputs(
        &mut self,
        key: &str,
        stage: &BuildStage,
    ) -> Result<Option<BTreeMap<String, String>>, ReceiveError> {
        let outputs = self.old_cache.outputs.get(key);
        let has_all = |outputs: &&BTreeMap<String, String>| stage.outputs.iter().all(|path| outputs.contains_key(path));
        let Some(outputs) = outputs.filter(has_all).filter(|outputs| !outputs.is_empty()) else { return Ok(None) };
        let files = self.context.config.blobstore.version(&dockerfile_cache::outputs_blob(&self.app_id, key)).await;
        if files.map_err(ReceiveError::Store)?.is_none() {
            return Ok(None);
        }
        self.new_cache.outputs.insert(key.to_owned(), outputs.clone());
        Ok(Some(outputs.clone()))
    }

    /// Runs a stage's job and returns the resulting layers.
    async fn run_stage_job(
        &mut self,
        number: usize,
        order: Order,
        layers: Vec<ImageLayer>,
        stage_plan: &StagePlan,
    ) -> Result<Vec<ImageLayer>, ReceiveError> {
        let config = self.context.config;
        if self.new_cache.program.is_none() {
            self.new_cache.program = Some(docker_receive_client::ensure_builder_layer(config).await?);
        }
        let all = layers.iter().chain(&self.new_cache.program).cloned().collect();
        let image = docker_receive_client::create_for_builds(config, &self.app_id, all).await?;
        let job = NewJob {
            artifact_ids: vec![image.to_string()],
            args: builder_layer::COMMAND.map(str::to_owned).into(),
            volumes: vec![VolumeReq { path: WORK_DIR.to_owned(), delete_on_stop: true }],
            ..NewJob::default()
        };
        let progress = Arc::new(Mutex::new(Progress { layers, ..Progress::default() }));
        let files = self.dir.path().to_owned();
        let stage_job = StageJob { order, number, files, progress: Arc::clone(&progress) };
        // The other fields are for buildpacks and include secrets, which `RUN` commands could read.
        let order = BuildOrder { app_id: self.context.app.id.clone(), ..BuildOrder::default() };
        self.running_job = Some((progress, stage_plan.keys.clone()));
        let api =
            BuildJobApi::open(self.context.config, order, Some(stage_job), Parts::new(), self.context.request).await;
        let result = run(self.context, &api.map_err(ReceiveError::Listen)?, job).await;
        let layers = self.record_progress();
        result.map(|()| layers)
    }

    /// Adds the last job's finished steps to the cache and returns its layers.
    fn record_progress(&mut self) -> Vec<ImageLayer> {
        let Some((progress, keys)) = self.running_job.take() else { return Vec::new() };
        let progress = std::mem::take(&mut *progress.lock());
        for (steps, layers) in progress.steps {
            self.new_cache.layers.extend(keys.get(steps).map(|key| (key.clone(), layers)));
        }
        progress.layers
    }

    /// Caches a stage's outputs and returns their digests.
    async fn store_outputs(
        &mut self,
        number: usize,
        stage: &BuildStage,
        key: Option<&str>,
    ) -> Result<BTreeMap<String, String>, ReceiveError> {
        let path = self.dir.path().join(number.to_string());
        let tar = path.clone();
        let digests = blocking(move || {
            let file = BufReader::with_capacity(BUFFER_SIZE, File::open(tar)?);
            Digests::read(file, &IgnoreRules::default())
        });
        let digests = digests.await.flatten().map_err(DockerfileError::Read)?;
        let outputs: BTreeMap<_, _> = stage.outputs.iter().map(|path| (path.clone(), digests.digest(path))).collect();
        if let Some(key) = key {
            match self
                .context
                .config
                .blobstore
                .put_file(&dockerfile_cache::outputs_blob(&self.app_id, key), &path)
                .await
            {
                Ok(()) => drop(self.new_cache.outputs.insert(key.to_owned(), outputs.clone())),
                Err(err) => tracing::warn!(err = with_causes(&err), "cannot cache a stage's outputs"),
            }
        }
        Ok(outputs)
    }

    /// Downloads an earlier stage's cached outputs unless they are on disk.
    async fn fetch_outputs(&self, stage: usize) -> Result<(), ReceiveError> {
        let path = self.dir.path().join(stage.to_string());
        if path.exists() {
            return Ok(());
        }
        let key = self.keys[stage].as_deref().unwrap_or_default();
        let download = self.context.config.blobstore.get(&dockerfile_cache::outputs_blob(&self.app_id, key)).await;
        let mut download = download.map_err(ReceiveError::Store)?.ok_or(ReceiveError::NoResult)?;
        let read = DockerfileError::Read;
        let mut file = tokio::fs::File::create(&path).await.map_err(read)?;
        while let Some(chunk) = download.bytes.next().await.transpose().map_err(ReceiveError::Store)? {
            file.write_all(&chunk).await.map_err(read)?;
        }
        Ok(file.flush().await.map_err(read)?)
    }

    /// Saves the cache and prunes unused entries. Failures are only logged.
    async fn save_cache(mut self, succeeded: bool) {
        self.record_progress();
        let Self { context, ref app_id, old_cache, new_cache, .. } = self;
        let config = context.config;
        let mut new_cache = if succeeded { new_cache } else { new_cache.merge(&old_cache) };
        new_cache.program = new_cache.program.or_else(|| old_cache.program.clone());
        let save = async {
            // Garbage collection spares the layers that an image refers to.
            let artifact = docker_receive_client::create_for_builds(config, app_id, new_cache.all_layers()).await?;
            new_cache.write(&config.blobstore, app_id, &old_cache).await.map_err(ReceiveError::Store)?;
            config.controller.delete_build_images(app_id.as_str(), artifact.as_str()).await.map_err(ReceiveError::Store)
        };
        if let Err(err) = save.await {
            tracing::warn!(err = with_causes(&err), %app_id, "cannot save the build cache: the next build may repeat steps");
        }
    }
}
