//! Packs the app's directory into the slug's layers, usually one.

use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use aws_lc_rs::digest::SHA512_256;
use flynn_receiver_client::FileError;
use flynn_types::build::{FOLDER, NewLayer};
use flynn_types::image::{ImageEntrypoint, ImageLayer};
use flynn_types::size;

use crate::dirs::BuildDirs;
use crate::workspace::{Contents, Workspace};
use crate::{BuildError, files, output, user};

/// The app's directory at run time.
const APP: &str = "/app";
/// Top-level directories of this size get their own layer, which is not packed, uploaded or downloaded again while they
/// are unchanged. Each layer costs a mount in every job.
const MIN_DIR_LAYER_SIZE: u64 = 32 << 20;
const MAX_DIR_LAYERS: usize = 8;

/// A layer of the slug.
#[derive(Debug)]
pub(crate) enum Layer {
    /// Unchanged since the previous slug.
    Reused(ImageLayer),
    New {
        id: String,
        params: NewLayer,
        file: PathBuf,
    },
}

/// Returns the default entrypoint of a slug's jobs.
pub(crate) fn entrypoint() -> ImageEntrypoint {
    let path = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
    let env = [("HOME", APP), ("PATH", path), ("TERM", "xterm")];
    ImageEntrypoint {
        env: env.map(|(name, value)| (name.into(), value.into())).into(),
        working_dir: APP.into(),
        args: vec!["/runner/init".into(), "bash".into()],
        uid: Some(user::ID),
        gid: Some(user::ID),
        ..ImageEntrypoint::default()
    }
}

/// Packs the app and the account files, and returns the layers, bottom first. All files get the newest source file's
/// time, so that equal code gives an equal layer and changed code invalidates browser caches.
pub(crate) fn pack(
    dirs: &BuildDirs,
    workspace: &mut Workspace,
    time: u64,
    previous: &[ImageLayer],
) -> Result<Vec<Layer>, BuildError> {
    let etc = dirs.slug_etc();
    let app = &dirs.app;
    std::fs::create_dir_all(&etc).map_err(FileError::at("make", &etc))?;
    user::add_to_accounts(&dirs.etc, &etc, Path::new(APP))?;
    let mut large = files::large_dirs(app, MIN_DIR_LAYER_SIZE).map_err(FileError::at("inspect", app))?;
    large.truncate(MAX_DIR_LAYERS);
    let mut layers = Vec::new();
    let mut reused = Vec::new();
    for name in &large {
        let contents = workspace.contents_of(app, name, |digest| find_folder(previous, digest).is_some());
        let contents = contents.map_err(FileError::at("read", &app.join(name)))?;
        if let Some(layer) = find_folder(previous, &contents.digest) {
            layers.push(layer);
            if contents.patch.is_empty() {
                reused.push(name.to_string_lossy());
            } else {
                layers.push(pack_patch(app, &contents, dirs.slug(layers.len()), time, previous)?);
                reused.push(format!("most of {}", name.display()).into());
            }
            continue;
        }
        let file = dirs.slug(layers.len());
        let mut squash = squash(&[&Path::new(app.file_name().unwrap_or_default()).join(name)], &file, time);
        // Keep the parent directory in the paths, as tar does.
        squash.current_dir(app.parent().unwrap_or(app)).arg("-no-strip");
        squash.args(duplicates_option(&app.join(name), &[])?);
        run(squash)?;
        layers.push(Layer::from_file(file, contents.digest, previous)?);
    }
    let file = dirs.slug(layers.len());
    let mut squash = squash(&[app, &etc], &file, time);
    squash.args(duplicates_option(app, &large)?);
    if !large.is_empty() {
        squash.arg("-e").args(large.iter().map(|name| app.join(name)));
    }
    run(squash)?;
    layers.push(Layer::from_file(file, String::new(), previous)?);
    output::title(format_args!("Compiled slug size is {}", size::binary(layers.iter().map(Layer::length).sum())));
    if !reused.is_empty() {
        output::line(format_args!("As in the last one: {}", reused.join(", ")));
    }
    output::line(format_args!("Storing the slug and the build cache"));
    Ok(layers)
}

fn find_folder(previous: &[ImageLayer], digest: &str) -> Option<Layer> {
    previous.iter().find(|layer| layer.meta.get(FOLDER).is_some_and(|own| own == digest)).cloned().map(Layer::Reused)
}

/// Returns the layer that turns a folder's earlier layer into its current files.
fn pack_patch(
    app: &Path,
    contents: &Contents,
    file: PathBuf,
    time: u64,
    previous: &[ImageLayer],
) -> Result<Layer, BuildError> {
    let key = format!("{}-{}", contents.digest, contents.id);
    if let Some(layer) = find_folder(previous, &key) {
        return Ok(layer);
    }

    let tar = file.with_extension("tar");
    let input = contents.patch.write_tar(app, &tar).and_then(|()| File::open(&tar));
    let mut squash = squash(&[Path::new("-")], &file, time);
    squash.arg("-tar").stdin(input.map_err(FileError::at("write", &tar))?);
    run(squash)?;
    Layer::from_file(file, key, previous)
}

/// Returns a `mksquashfs` command, to which callers may add options.
fn squash(sources: &[&Path], to: &Path, time: u64) -> Command {
    let mut squash = Command::new("mksquashfs");
    let time = time.to_string();
    squash.args(sources).arg(to);
    // Prefer speed to size: the user is waiting, and hosts decompress on every read.
    squash.args(["-noappend", "-comp", "zstd", "-Xcompression-level", "3", "-no-xattrs"]);
    squash.args(["-mkfs-time", &time, "-all-time", &time, "-root-mode", "0755", "-no-progress", "-quiet"]);
    // mksquashfs rejects its time options if this variable is set.
    squash.env_remove("SOURCE_DATE_EPOCH");
    squash
}

fn duplicates_option(dir: &Path, excluded: &[OsString]) -> Result<Option<&'static str>, BuildError> {
    Ok(files::duplicate_search(dir, excluded).map_err(FileError::at("read", dir))?.option())
}

fn run(mut squash: Command) -> Result<(), BuildError> {
    let failed = |err| BuildError::Start { name: "mksquashfs".into(), err };
    let packed = squash.output().map_err(failed)?;
    if packed.status.success() {
        return Ok(());
    }
    output::line(String::from_utf8_lossy(&packed.stderr).trim());
    Err(BuildError::Failed { name: "mksquashfs".into(), status: packed.status })
}

impl Layer {
    /// Hashes a packed layer, which may turn out to equal a previous one.
    fn from_file(file: PathBuf, dir_digest: String, previous: &[ImageLayer]) -> Result<Self, BuildError> {
        let id = files::digest(&file, &SHA512_256).map_err(FileError::at("read", &file))?;
        if let Some(layer) = previous.iter().find(|layer| layer.id == id) {
            return Ok(Self::Reused(layer.clone()));
        }
        let length = std::fs::metadata(&file).map_err(FileError::at("inspect", &file))?.len();
        Ok(Self::New { id, params: NewLayer { length, folder: dir_digest }, file })
    }

    /// In bytes.
    fn length(&self) -> u64 {
        match self {
            Self::Reused(layer) => layer.length.unsigned_abs(),
            Self::New { params, .. } => params.length,
        }
    }
}
