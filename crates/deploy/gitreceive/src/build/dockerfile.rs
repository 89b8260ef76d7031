//! Builds the image that a Dockerfile describes (`flynn_dockerfile`): each part of it in a job of its own, whose file system
//! is the image so far. What an earlier build of the app has done is not done again.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::path::Path;
use std::sync::Arc;

use flynn_dockerfile::{
    Base, BuildStage, Digests, Dockerfile, IGNORE_FILES, Ignored, Image, Order, Sources, StagePlan, WORK, tools,
};
use flynn_types::build::{BuildKind, BuildOrder, BuildResult};
use flynn_types::controller::{NewJob, VolumeReq};
use flynn_types::error::with_causes;
use flynn_types::image::ImageLayer;
use futures_util::StreamExt as _;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt as _;
use tokio_util::sync::CancellationToken;

use crate::blocking::blocking;
use crate::build::cache::{self, BuildCache};
use crate::build::choose_builder::ContainerError;
use crate::build::images;
use crate::build::job::{BuildContext, run};
use crate::build::job_api::{Progress, StageJob};
use crate::error::ReceiveError;

/// The process type that images of code get.
const PROCESS: &str = "web";
const BUFFER: usize = 256 << 10;

/// Builds the image; returns the id of its artifact, too. `variables` are the app's. What was done until `cancelled` is known
/// to the next build.
pub(crate) async fn build(
    context: &BuildContext<'_>,
    text: &str,
    variables: BTreeMap<String, String>,
    cancelled: &CancellationToken,
) -> Result<(BuildResult, Vec<String>), ReceiveError> {
    let file = Dockerfile::parse(text).map_err(ContainerError::from)?;
    let plan = file.plan(&variables).map_err(ContainerError::from)?;
    let source = context.delivery.source.clone();
    let (ignored, digests) = blocking(move || read_context(&source)).await.map_err(ContainerError::Read)??;
    let order = Order { dockerfile: text.to_owned(), ignored, variables, ..Order::default() };
    let old_cache = BuildCache::read(&context.config.blobstore, &context.app.id).await;
    let folder = tempfile::tempdir().map_err(ContainerError::Read)?;
    let mut build = DockerfileBuild {
        context,
        file,
        order,
        digests,
        folder,
        old_cache,
        new_cache: BuildCache::default(),
        images: Vec::new(),
        given: Vec::new(),
        keys: Vec::new(),
        running_job: None,
    };
    let built = cancelled.run_until_cancelled(build.run(plan)).await.unwrap_or(Err(ReceiveError::Cancelled));
    // What a failed build has done need not be done again either.
    build.save_cache(built.is_ok()).await;
    let (image, artifact) = built?;
    let result = BuildResult {
        kind: BuildKind::Container,
        process_types: [(PROCESS.to_owned(), String::new())].into(),
        ports: image.ports(),
        ..BuildResult::default()
    };
    Ok((result, vec![artifact]))
}

/// The text of the code's `.dockerignore`, and what of the code is left.
fn read_context(source: &Path) -> Result<(String, Digests), ContainerError> {
    let open = || File::open(source).map(|file| BufReader::with_capacity(BUFFER, file));
    let read = || {
        let mut texts = IGNORE_FILES.map(|_| None);
        for entry in tar::Archive::new(open()?).entries_with_seek()? {
            let mut entry = entry?;
            let path = entry.path()?.into_owned();
            let path = path.strip_prefix(".").unwrap_or(&path);
            if let Some(number) = IGNORE_FILES.iter().position(|name| path == Path::new(name)) {
                let mut text = Vec::new();
                entry.read_to_end(&mut text)?;
                texts[number] = Some(String::from_utf8_lossy(&text).into_owned());
            }
        }
        Ok::<_, io::Error>(texts.into_iter().flatten().next().unwrap_or_default())
    };
    let text: String = read().map_err(ContainerError::Read)?;
    let ignored = Ignored::parse(&text).map_err(ContainerError::Wrong)?;
    let digests = open().and_then(|tar| Digests::read(tar, &ignored)).map_err(ContainerError::Read)?;
    Ok((text, digests))
}

/// A build on its way.
struct DockerfileBuild<'a> {
    context: &'a BuildContext<'a>,
    file: Dockerfile,
    /// What the orders of all parts have.
    order: Order,
    /// Of the code.
    digests: Digests,
    /// Has the files that parts give to later ones, by the parts' numbers.
    folder: tempfile::TempDir,
    old_cache: BuildCache,
    /// What this build has done, or found done.
    new_cache: BuildCache,
    /// What has come of each part.
    images: Vec<Image>,
    /// Digests of what each gives, by its paths.
    given: Vec<BTreeMap<String, String>>,
    /// What the last state of each is known by, if it can be known again.
    keys: Vec<Option<String>>,
    /// How far the job has come that runs, and the keys of its steps.
    running_job: Option<(Arc<Mutex<Progress>>, Vec<String>)>,
}

impl DockerfileBuild<'_> {
    async fn run(&mut self, plan: Vec<BuildStage>) -> Result<(Image, String), ReceiveError> {
        for (number, part) in plan.into_iter().enumerate() {
            self.build_stage(number, part).await?;
        }
        let image = self.images.pop().ok_or(ReceiveError::NoResult)?;
        let artifact = images::create(self.context.config, &image).await?;
        Ok((image, artifact))
    }

    async fn build_stage(&mut self, number: usize, mut part: BuildStage) -> Result<(), ReceiveError> {
        let base = match &part.base {
            Base::Scratch => Image::default(),
            Base::Part(number) => self.images[*number].clone(),
            Base::Image(name) => images::fetch(self.context, name).await?,
        };
        self.file.begin(&part, &base).map_err(ContainerError::from)?;
        let sources = Sources { code: &self.digests, given: &self.given };
        let stage_plan =
            self.file.plan_stage(&part, &base, &self.order.variables, sources).map_err(ContainerError::from)?;
        let last = stage_plan.keys.get(stage_plan.steps).cloned();
        let (done, mut layers) = self.cached_layers(&stage_plan, &base).await?;
        let mut given = match &last {
            Some(key) => self.cached_outputs(key, &part).await?,
            None => None,
        };
        let has_files = given.is_some() || part.gives.is_empty();
        let is_done = has_files && (done == stage_plan.steps || !part.is_image);
        let known = if is_done { stage_plan.steps } else { done };
        if known > 0 {
            self.context
                .out
                .say(&format!("-----> {known} of {} steps were done by an earlier build", stage_plan.steps));
        }
        if !is_done {
            part.sources = self.file.needs(&part, done);
            for source in part.sources.values() {
                self.fetch_outputs(*source).await?;
            }
            let order = Order { part: part.clone(), base, done, ..self.order.clone() };
            layers = self.run_stage_job(number, order, layers, &stage_plan).await?;
            if !part.gives.is_empty() {
                given = Some(self.store_outputs(number, &part, last.as_deref()).await?);
            }
        }
        self.images.push(Image { layers, ..stage_plan.image });
        self.given.push(given.unwrap_or_default());
        self.keys.push(last);
        Ok(())
    }

    /// How many steps need not be done, and the layers that they have left.
    async fn cached_layers(
        &mut self,
        stage_plan: &StagePlan,
        base: &Image,
    ) -> Result<(usize, Vec<ImageLayer>), ContainerError> {
        let mut found = None;
        for (steps, key) in stage_plan.keys.iter().enumerate().rev() {
            let Some(layers) = self.old_cache.layers.get(key) else { continue };
            if found.is_none() {
                let mut are_there = true;
                for layer in layers.iter().filter(|layer| !base.layers.contains(layer)) {
                    are_there = are_there && images::has(self.context.config, &layer.id).await?;
                }
                found = are_there.then(|| (steps, layers.clone()));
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

    /// Digests of what a part gives, if an earlier build has kept it.
    async fn cached_outputs(
        &mut self,
        key: &str,
        part: &BuildStage,
    ) -> Result<Option<BTreeMap<String, String>>, ReceiveError> {
        let given = self.old_cache.given.get(key);
        let has_all = |given: &&BTreeMap<String, String>| part.gives.iter().all(|path| given.contains_key(path));
        let Some(given) = given.filter(has_all).filter(|given| !given.is_empty()) else { return Ok(None) };
        let files = self.context.config.blobstore.version(&cache::files(&self.context.app.id, key)).await;
        if files.map_err(ReceiveError::Store)?.is_none() {
            return Ok(None);
        }
        self.new_cache.given.insert(key.to_owned(), given.clone());
        Ok(Some(given.clone()))
    }

    /// Runs the job of a part; returns the layers of its file system.
    async fn run_stage_job(
        &mut self,
        number: usize,
        order: Order,
        layers: Vec<ImageLayer>,
        stage_plan: &StagePlan,
    ) -> Result<Vec<ImageLayer>, ReceiveError> {
        let config = self.context.config;
        if self.new_cache.program.is_none() {
            self.new_cache.program = Some(images::program(config).await?);
        }
        let all = layers.iter().chain(&self.new_cache.program).cloned().collect();
        let image = images::create_for_builds(config, &self.context.app.id, all).await?;
        let job = NewJob {
            artifact_ids: vec![image],
            args: tools::COMMAND.map(str::to_owned).into(),
            volumes: vec![VolumeReq { path: WORK.to_owned(), delete_on_stop: true }],
            ..NewJob::default()
        };
        let progress = Arc::new(Mutex::new(Progress { layers, ..Progress::default() }));
        let files = self.folder.path().to_owned();
        let container = StageJob { order, number, files, progress: Arc::clone(&progress) };
        // What else an order has is for buildpacks, and some of it secret: here commands can read all that their job can.
        let order = BuildOrder { app_id: self.context.app.id.clone(), ..BuildOrder::default() };
        self.running_job = Some((progress, stage_plan.keys.clone()));
        let ended = run(self.context, order, Some(container), job).await;
        let layers = self.note_progress();
        ended.map(|_| layers)
    }

    /// Takes down what the last job has done; returns the layers of its file system.
    fn note_progress(&mut self) -> Vec<ImageLayer> {
        let Some((progress, keys)) = self.running_job.take() else { return Vec::new() };
        let progress = std::mem::take(&mut *progress.lock());
        for (steps, layers) in progress.steps {
            self.new_cache.layers.extend(keys.get(steps).map(|key| (key.clone(), layers)));
        }
        progress.layers
    }

    /// Keeps what a part gives; returns its digests.
    async fn store_outputs(
        &mut self,
        number: usize,
        part: &BuildStage,
        key: Option<&str>,
    ) -> Result<BTreeMap<String, String>, ReceiveError> {
        let path = self.folder.path().join(number.to_string());
        let tar = path.clone();
        let digests = blocking(move || {
            let file = BufReader::with_capacity(BUFFER, File::open(tar)?);
            Digests::read(file, &Ignored::default())
        });
        let digests = digests.await.flatten().map_err(ContainerError::Read)?;
        let given: BTreeMap<_, _> = part.gives.iter().map(|path| (path.clone(), digests.digest(path))).collect();
        if let Some(key) = key {
            match self.context.config.blobstore.put_file(&cache::files(&self.context.app.id, key), &path).await {
                Ok(()) => drop(self.new_cache.given.insert(key.to_owned(), given.clone())),
                Err(err) => tracing::warn!(err = with_causes(&err), "files of a stage are not kept"),
            }
        }
        Ok(given)
    }

    /// Has the files there that an earlier part gives.
    async fn fetch_outputs(&self, part: usize) -> Result<(), ReceiveError> {
        let path = self.folder.path().join(part.to_string());
        if path.exists() {
            return Ok(());
        }
        let key = self.keys[part].as_deref().unwrap_or_default();
        let kept = self.context.config.blobstore.get(&cache::files(&self.context.app.id, key)).await;
        let mut kept = kept.map_err(ReceiveError::Store)?.ok_or(ReceiveError::NoResult)?;
        let read = ContainerError::Read;
        let mut file = tokio::fs::File::create(&path).await.map_err(read)?;
        while let Some(piece) = kept.bytes.next().await.transpose().map_err(ReceiveError::Store)? {
            file.write_all(&piece).await.map_err(read)?;
        }
        Ok(file.flush().await.map_err(read)?)
    }

    /// Leaves to the next build what it may need, and nothing else. A build does not fail for this.
    async fn save_cache(mut self, is_whole: bool) {
        self.note_progress();
        let Self { context, old_cache, new_cache, .. } = self;
        let (config, app_id) = (context.config, &context.app.id);
        let mut new_cache = if is_whole { new_cache } else { new_cache.with(&old_cache) };
        new_cache.program = new_cache.program.or_else(|| old_cache.program.clone());
        let remembered = async {
            // Layers are kept as long as an image has them.
            let kept = images::create_for_builds(config, app_id, new_cache.all_layers()).await?;
            new_cache.write(&config.blobstore, app_id, &old_cache).await.map_err(ReceiveError::Store)?;
            config.controller.delete_build_images(app_id, &kept).await.map_err(ReceiveError::Store)
        };
        if let Err(err) = remembered.await {
            tracing::warn!(err = with_causes(&err), app_id, "the next build does all steps again");
        }
    }
}
