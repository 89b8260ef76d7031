//! Builds one stage: fetches its inputs, runs its steps and uploads the results.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use flynn_build_env::BuildEnv;
use flynn_receiver_client::{FileError, Receiver};
use flynn_tasks::blocking;
use sha2::{Digest as _, Sha256};
use tokio::runtime::Handle;

use crate::builder_layer::BUILDER_DIR;
use crate::executor::Executor;
use crate::plan::copy_sources;
use crate::settings::Settings;
use crate::snapshot::Snapshot;
use crate::{BuildError, Dockerfile, IgnoreRules, Instruction, MountKind, Order, Step, print_line};

/// The job's scratch directory. It is a volume, so it is not part of the image.
pub const WORK_DIR: &str = "/.flynn/work";
const MOUNTS: &str = "/proc/self/mountinfo";
const BUFFER_SIZE: usize = 1 << 18;
/// Larger cache mounts are not saved for the next build.
const MAX_CACHE_SIZE: u64 = 4 << 30;
/// The subdirectory of [`WORK_DIR`] that holds the cache mounts.
const CACHES: &str = "caches";

/// Builds the stage that the receiver at `url` orders, in a job whose file system is the image so far. Prints progress
/// to stdout.
///
/// # Errors
/// Fails if a step or a transfer fails. The receiver sees only the job's exit status.
pub async fn build(url: &str) -> Result<(), BuildError> {
    let receiver = Receiver::new(url);
    receiver.run_until_cancelled(build_stage(&receiver)).await.unwrap_or(Err(BuildError::Cancelled))
}

async fn build_stage(receiver: &Receiver) -> Result<(), BuildError> {
    const OPERATION: &str = "fetch files";
    let order: Order = receiver.get_json("/dockerfile", "fetch the build order").await?;
    let mut file = Dockerfile::parse(&order.dockerfile)?;
    let dir = Path::new(WORK_DIR);
    file.insert_triggers(&order.stage, &order.base)?;
    let steps = file.steps(&order.stage).get(order.done..).unwrap_or_default().to_vec();
    let code = dir.join("code");
    if steps.iter().flat_map(|step| copy_sources(&step.instruction)).any(|copied| copied.from.is_none()) {
        receiver.fetch("/source", &code.with_extension("tar"), OPERATION).await?;
    }
    let mut sources = BTreeMap::new();
    for (name, stage) in &order.stage.sources {
        let files = dir.join(format!("part-{stage}"));
        receiver.fetch(&format!("/files/{stage}"), &files.with_extension("tar"), OPERATION).await?;
        sources.insert(name.clone(), files);
    }
    let has_caches = steps.iter().any(has_cache);
    if has_caches {
        receiver.fetch("/cache", &dir.join(CACHES).with_extension("tar"), OPERATION).await?;
    }
    let build = StageBuild { order, file, steps, code, sources, has_caches, receiver: receiver.clone() };
    blocking(move || build.execute()).await.map_err(BuildError::Thread)?
}

fn has_cache(step: &Step) -> bool {
    let Instruction::Run(run) = &step.instruction else { return false };
    run.mounts.iter().any(|mount| matches!(mount.kind, MountKind::Cache(_)))
}

struct StageBuild {
    order: Order,
    file: Dockerfile,
    /// The steps that are not cached.
    steps: Vec<Step>,
    code: PathBuf,
    sources: BTreeMap<String, PathBuf>,
    has_caches: bool,
    receiver: Receiver,
}

impl StageBuild {
    /// Must run on a blocking thread of the runtime.
    fn execute(self) -> Result<(), BuildError> {
        let root = Path::new("/");
        let dir = Path::new(WORK_DIR);
        let caches = Path::new(WORK_DIR).join(CACHES);
        let ignored = IgnoreRules::parse(&self.order.ignored).map_err(BuildError::IgnoreRules)?;
        let files = self.sources.values().map(|files| (files, IgnoreRules::default())).chain([(&self.code, ignored)]);
        for (files, ignored) in files {
            unpack(files, &ignored).map_err(FileError::at("unpack", files))?;
        }
        // The stored cache is unusable, for example because buildpacks wrote it.
        if unpack(&caches, &IgnoreRules::default()).is_err() {
            std::fs::remove_dir_all(&caches)
                .and_then(|()| std::fs::create_dir(&caches))
                .map_err(FileError::at("make", &caches))?;
        }
        let without = excluded_paths().map_err(FileError::at("read", Path::new(MOUNTS)))?;
        let list = || Snapshot::list(root, &without).map_err(FileError::at("list the files of", root));

        let Order { stage, base, done, variables, .. } = self.order;
        let globals = self.file.globals(&variables)?;
        let mut settings = Settings::new(base, variables, globals);
        for step in self.file.steps(&stage).iter().take(done) {
            settings.apply(&step.instruction).map_err(|err| BuildError::Step { line: step.line, err: err.into() })?;
        }
        let receiver = self.receiver.clone();
        let build_env = BuildEnv::of_process();
        let mut executor = Executor { settings, code: self.code, sources: self.sources, dir, receiver, build_env };
        let total = done + self.steps.len();
        let mut before = list()?;
        let mut has_changed = false;
        for (number, step) in (done + 1..).zip(&self.steps) {
            print_line(&format!("-----> {}", step.text));
            executor.execute(&step.instruction).map_err(|err| BuildError::Step { line: step.line, err })?;
            let is_command = matches!(step.instruction, Instruction::Run(_));
            has_changed |= is_command || matches!(step.instruction, Instruction::Copy(_) | Instruction::Workdir(_));
            // Commands are slow, so each gets a layer from which the next build can resume.
            if (is_command && number < total) || (number == total && stage.is_image) {
                if std::mem::take(&mut has_changed) {
                    let after = list()?;
                    add_layer(&self.receiver, &before, &after, dir)?;
                    before = after;
                }
                Handle::current().block_on(self.receiver.post_json("/steps", &number, "report the finished steps"))?;
            }
        }
        if !stage.outputs.is_empty() {
            let outputs = dir.join("given.tar");
            let out = File::create(&outputs).map(|file| BufWriter::with_capacity(BUFFER_SIZE, file));
            let files = list()?;
            let packed = out.and_then(|out| files.pack(&stage.outputs, root, out));
            packed.map_err(FileError::at("pack files into", &outputs))?;
            let sent = self.receiver.put_file("/files", &outputs, "upload files for later stages");
            Handle::current().block_on(sent)?;
        }
        if let Some(archive) = self.has_caches.then(|| pack_caches(&caches)).flatten() {
            Handle::current().block_on(self.receiver.put_file("/cache", &archive, "upload the build cache"))?;
        }
        Ok(())
    }
}

/// Uploads the changes between two snapshots as a layer.
fn add_layer(receiver: &Receiver, before: &Snapshot, after: &Snapshot, dir: &Path) -> Result<(), BuildError> {
    let tar = dir.join("layer.tar");
    let pack = || {
        let mut out =
            HashingWriter { out: BufWriter::with_capacity(BUFFER_SIZE, File::create(&tar)?), hash: Sha256::new() };
        Ok((after.pack_changes(before, Path::new("/"), &mut out)?, out.hash.finalize()))
    };
    let (count, id) = pack().map_err(FileError::at("pack files into", &tar))?;
    print_line(&format!("-----> {count} files are new or changed"));
    if count > 0 {
        let path = format!("/image-layer/{}", hex::encode(id));
        Handle::current().block_on(receiver.put_file(&path, &tar, "upload the layer"))?;
    }
    Ok(())
}

/// Creates `DIR` and unpacks `DIR.tar` into it, if that exists. Paths without an entry belong to the current user.
pub(crate) fn unpack(dir: &Path, ignored: &IgnoreRules) -> io::Result<()> {
    std::fs::create_dir(dir)?;
    let file = match File::open(dir.with_extension("tar")) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(()),
        file => file?,
    };
    let mut tar = tar::Archive::new(file);
    tar.set_preserve_permissions(true);
    tar.set_preserve_ownerships(true);
    for entry in tar.entries()? {
        let mut entry = entry?;
        let path = entry.path()?;
        if !ignored.excludes(&path.strip_prefix(".").unwrap_or(&path).to_string_lossy()) {
            entry.unpack_in(dir)?;
        }
    }
    Ok(())
}

/// Packs the cache mounts. A failure only slows down the next build.
fn pack_caches(caches: &Path) -> Option<PathBuf> {
    let path = caches.with_extension("tar");
    let pack = || {
        let mut tar = tar::Builder::new(BufWriter::with_capacity(BUFFER_SIZE, File::create(&path)?));
        tar.follow_symlinks(false);
        tar.append_dir_all("", caches)?;
        tar.into_inner()?.flush()?;
        std::fs::metadata(&path)
    };
    match pack() {
        Ok(metadata) if metadata.len() <= MAX_CACHE_SIZE => return Some(path),
        Ok(metadata) => print_line(&format!(" !     Caches of {} MB are too much to keep", metadata.len() >> 20)),
        Err(err) => print_line(&format!(" !     Caches cannot be kept: {err}")),
    }
    None
}

/// Returns the paths to exclude from the image: the job's mounts and the builder binary.
fn excluded_paths() -> io::Result<BTreeSet<PathBuf>> {
    let text = std::fs::read_to_string(MOUNTS)?;
    let paths = text.lines().filter_map(|line| line.split(' ').nth(4)).chain([BUILDER_DIR]);
    Ok(paths.map(|path| PathBuf::from(path.trim_start_matches('/'))).collect())
}

struct HashingWriter<W> {
    out: W,
    hash: Sha256,
}

impl<W: Write> Write for HashingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.out.write(bytes)?;
        self.hash.update(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
