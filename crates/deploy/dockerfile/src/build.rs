//! From the order to the result.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use flynn_receiver_client::{FileError, Receiver};
use sha2::{Digest as _, Sha256};
use tokio::runtime::Handle;

use crate::difference::Files;
use crate::plan::taken;
use crate::settings::Settings;
use crate::steps::Work;
use crate::tools::FOLDER;
use crate::{BuildError, Dockerfile, Ignored, Instruction, Mounted, Order, Step, say};

/// Where the job has room for the code; a volume, and so no part of the image.
pub const WORK: &str = "/.flynn/work";
const MOUNTS: &str = "/proc/self/mountinfo";
const BUFFER: usize = 1 << 18;
/// Most bytes that a build keeps for the next one.
const MOST_KEPT: u64 = 4 << 30;
/// In the room of the work: what is kept.
const CACHES: &str = "caches";

/// Builds the part of a Dockerfile that the receiver at `url` orders, in a job whose file system is the image so far.
/// People read on standard output what happens.
///
/// # Errors
/// When there is no image. The receiver does not learn it from here, but from the end of the job.
pub async fn build(url: &str) -> Result<(), BuildError> {
    let receiver = Receiver::new(url);
    receiver.while_wanted(part(&receiver)).await.unwrap_or(Err(BuildError::Abandoned))
}

async fn part(receiver: &Receiver) -> Result<(), BuildError> {
    const WHAT: &str = "fetch files";
    let order: Order = receiver.ask("/dockerfile", "ask what to build").await?;
    let (mut file, folder) = (Dockerfile::parse(&order.dockerfile)?, Path::new(WORK));
    file.begin(&order.part, &order.base)?;
    let steps = file.steps(&order.part).get(order.done..).unwrap_or_default().to_vec();
    let code = folder.join("code");
    if steps.iter().flat_map(|step| taken(&step.instruction)).any(|taken| taken.from.is_none()) {
        receiver.fetch("/source", &code.with_extension("tar"), WHAT).await?;
    }
    let mut sources = BTreeMap::new();
    for (name, part) in &order.part.sources {
        let files = folder.join(format!("part-{part}"));
        receiver.fetch(&format!("/files/{part}"), &files.with_extension("tar"), WHAT).await?;
        sources.insert(name.clone(), files);
    }
    let has_caches = steps.iter().any(has_cache);
    if has_caches {
        receiver.fetch("/cache", &folder.join(CACHES).with_extension("tar"), WHAT).await?;
    }
    let work = Job { order, file, steps, code, sources, has_caches, receiver: receiver.clone() };
    match tokio::task::spawn_blocking(move || work.carry_out()).await {
        Ok(built) => built,
        Err(err) => std::panic::resume_unwind(err.into_panic()),
    }
}

fn has_cache(step: &Step) -> bool {
    let Instruction::Run(run) = &step.instruction else { return false };
    run.mounts.iter().any(|mount| matches!(mount.what, Mounted::Cache(_)))
}

struct Job {
    order: Order,
    file: Dockerfile,
    /// Those that are to be done.
    steps: Vec<Step>,
    code: PathBuf,
    sources: BTreeMap<String, PathBuf>,
    has_caches: bool,
    receiver: Receiver,
}

impl Job {
    /// Blocks, on a thread of a runtime.
    fn carry_out(self) -> Result<(), BuildError> {
        let (root, folder, caches) = (Path::new("/"), Path::new(WORK), Path::new(WORK).join(CACHES));
        let ignored = Ignored::parse(&self.order.ignored).map_err(BuildError::Ignored)?;
        let files = self.sources.values().map(|files| (files, Ignored::default())).chain([(&self.code, ignored)]);
        for (files, ignored) in files {
            unpack(files, &ignored).map_err(FileError::at("unpack", files))?;
        }
        // Nothing was kept, or buildpacks have kept it.
        if unpack(&caches, &Ignored::default()).is_err() {
            std::fs::remove_dir_all(&caches)
                .and_then(|()| std::fs::create_dir(&caches))
                .map_err(FileError::at("make", &caches))?;
        }
        let without = mounted().map_err(FileError::at("read", Path::new(MOUNTS)))?;
        let list = || Files::list(root, &without).map_err(FileError::at("list the files of", root));

        let Order { part, base, done, variables, .. } = self.order;
        let globals = self.file.globals(&variables)?;
        let mut settings = Settings::new(base, variables, globals);
        for step in self.file.steps(&part).iter().take(done) {
            settings.take(&step.instruction).map_err(|err| BuildError::Step { line: step.line, err: err.into() })?;
        }
        let receiver = self.receiver.clone();
        let mut work = Work { settings, code: self.code, sources: self.sources, folder, receiver };
        let (all, mut before, mut has_changed) = (done + self.steps.len(), list()?, false);
        for (number, step) in (done + 1..).zip(&self.steps) {
            say(&format!("-----> {}", step.text));
            work.carry_out(&step.instruction).map_err(|err| BuildError::Step { line: step.line, err })?;
            let is_command = matches!(step.instruction, Instruction::Run(_));
            has_changed |= is_command || matches!(step.instruction, Instruction::Copy(_) | Instruction::Workdir(_));
            // What takes long is worth a layer of its own: the next build may go on from there.
            if (is_command && number < all) || (number == all && part.is_image) {
                if std::mem::take(&mut has_changed) {
                    let after = list()?;
                    add_layer(&self.receiver, &before, &after, folder)?;
                    before = after;
                }
                Handle::current().block_on(self.receiver.tell("/steps", &number, "say what is done"))?;
            }
        }
        if !part.gives.is_empty() {
            let given = folder.join("given.tar");
            let out = File::create(&given).map(|file| BufWriter::with_capacity(BUFFER, file));
            let files = list()?;
            let packed = out.and_then(|out| files.pack(&part.gives, root, out));
            packed.map_err(FileError::at("pack files into", &given))?;
            let sent = self.receiver.put_file("/files", &given, "upload files for later stages");
            Handle::current().block_on(sent)?;
        }
        if let Some(kept) = self.has_caches.then(|| keep(&caches)).flatten() {
            Handle::current().block_on(self.receiver.put_file("/cache", &kept, "keep files for the next build"))?;
        }
        Ok(())
    }
}

/// Sends the layer that makes one state of the files of another one.
fn add_layer(receiver: &Receiver, before: &Files, after: &Files, folder: &Path) -> Result<(), BuildError> {
    let tar = folder.join("layer.tar");
    let pack = || {
        let mut out = Hashed { out: BufWriter::with_capacity(BUFFER, File::create(&tar)?), hash: Sha256::new() };
        Ok((after.pack_changes(before, Path::new("/"), &mut out)?, out.hash.finalize()))
    };
    let (count, id) = pack().map_err(FileError::at("pack files into", &tar))?;
    say(&format!("-----> {count} files are new or changed"));
    if count > 0 {
        let path = format!("/image-layer/{}", hex::encode(id));
        Handle::current().block_on(receiver.put_file(&path, &tar, "upload the layer"))?;
    }
    Ok(())
}

/// Unpacks `FOLDER.tar`, if it is there, into a folder. Who runs this owns what has no other owner.
pub(crate) fn unpack(folder: &Path, ignored: &Ignored) -> io::Result<()> {
    std::fs::create_dir(folder)?;
    let file = match File::open(folder.with_extension("tar")) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(()),
        file => file?,
    };
    let mut tar = tar::Archive::new(file);
    tar.set_preserve_permissions(true);
    tar.set_preserve_ownerships(true);
    for entry in tar.entries()? {
        let mut entry = entry?;
        let path = entry.path()?;
        if !ignored.has(&path.strip_prefix(".").unwrap_or(&path).to_string_lossy()) {
            entry.unpack_in(folder)?;
        }
    }
    Ok(())
}

/// Packs what the next build may use. One that has to do without is slower, and no worse.
fn keep(caches: &Path) -> Option<PathBuf> {
    let path = caches.with_extension("tar");
    let pack = || {
        let mut tar = tar::Builder::new(BufWriter::with_capacity(BUFFER, File::create(&path)?));
        tar.follow_symlinks(false);
        tar.append_dir_all("", caches)?;
        tar.into_inner()?.flush()?;
        std::fs::metadata(&path)
    };
    match pack() {
        Ok(about) if about.len() <= MOST_KEPT => return Some(path),
        Ok(about) => say(&format!(" !     Caches of {} MB are too much to keep", about.len() >> 20)),
        Err(err) => say(&format!(" !     Caches cannot be kept: {err}")),
    }
    None
}

/// What is in the file system and not in the image: what the platform has mounted, and this program.
fn mounted() -> io::Result<BTreeSet<PathBuf>> {
    let text = std::fs::read_to_string(MOUNTS)?;
    let places = text.lines().filter_map(|line| line.split(' ').nth(4)).chain([FOLDER]);
    Ok(places.map(|place| PathBuf::from(place.trim_start_matches('/'))).collect())
}

struct Hashed<W> {
    out: W,
    hash: Sha256,
}

impl<W: Write> Write for Hashed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.out.write(bytes)?;
        self.hash.update(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
