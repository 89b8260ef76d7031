//! The slug: the app's folder as layers, most often one.

use std::path::{Path, PathBuf};
use std::process::Command;

use aws_lc_rs::digest::SHA512_256;
use flynn_receiver_client::FileError;
use flynn_types::build::{FOLDER, NewLayer};
use flynn_types::image::{ImageEntrypoint, ImageLayer};

use crate::folders::Folders;
use crate::{BuildError, files, output, user};

/// Where apps live in their jobs.
const APP: &str = "/app";
/// Top folders of the app with this many bytes are layers of their own: while they stay as they are, they are not packed, stored
/// and fetched by hosts again. Each layer costs a mount in every job.
const LARGE: u64 = 32 << 20;
/// Most folders that are.
const MOST: usize = 8;

/// A part of the slug.
#[derive(Debug)]
pub(crate) enum Layer {
    /// As the order has it.
    Known(ImageLayer),
    New {
        id: String,
        about: NewLayer,
        file: PathBuf,
    },
}

/// How jobs are started when nothing else is said.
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

/// Packs the app's folder and the lists of users; returns the layers, bottom first. All files get the time of the code's newest
/// one: equal code gives an equal layer, and after a change nobody's browser takes the new files for those that it has.
pub(crate) fn pack(folders: &Folders, time: u64, known: &[ImageLayer]) -> Result<Vec<Layer>, BuildError> {
    let (etc, app) = (folders.slug_etc(), &folders.app);
    std::fs::create_dir_all(&etc).map_err(FileError::at("make", &etc))?;
    user::enter(&folders.etc, &etc, Path::new(APP))?;
    let mut large = files::large_folders(app, LARGE).map_err(FileError::at("look at", app))?;
    large.truncate(MOST);
    let (mut layers, mut same) = (Vec::new(), Vec::new());
    for name in &large {
        let digest = files::digest_of_folder(app, name).map_err(FileError::at("read", &app.join(name)))?;
        if let Some(layer) = known.iter().find(|layer| layer.meta.get(FOLDER) == Some(&digest)) {
            layers.push(Layer::Known(layer.clone()));
            same.push(name.to_string_lossy());
            continue;
        }
        let file = folders.slug(layers.len());
        let mut squash = squash(&[&Path::new(app.file_name().unwrap_or_default()).join(name)], &file, time);
        // With the name of the folder that it is in, as tar has it.
        squash.current_dir(app.parent().unwrap_or(app)).arg("-no-strip");
        run(squash)?;
        layers.push(Layer::of(file, digest, known)?);
    }
    let file = folders.slug(layers.len());
    let mut squash = squash(&[app, &etc], &file, time);
    if !large.is_empty() {
        squash.arg("-e").args(large.iter().map(|name| app.join(name)));
    }
    run(squash)?;
    layers.push(Layer::of(file, String::new(), known)?);
    output::title(format_args!("Compiled slug size is {}", size(layers.iter().map(Layer::length).sum())));
    if !same.is_empty() {
        output::line(format_args!("As in the last one: {}", same.join(", ")));
    }
    Ok(layers)
}

/// Packs files and folders into a file. More options may follow.
fn squash(sources: &[&Path], to: &Path, time: u64) -> Command {
    let (mut squash, time) = (Command::new("mksquashfs"), time.to_string());
    squash.args(sources).arg(to);
    // Quick rather than small: people wait for it, and hosts unpack it at every read.
    squash.args(["-noappend", "-comp", "zstd", "-Xcompression-level", "3", "-no-xattrs"]);
    squash.args(["-mkfs-time", &time, "-all-time", &time, "-root-mode", "0755", "-no-progress", "-quiet"]);
    // It refuses its time options beside this variable.
    squash.env_remove("SOURCE_DATE_EPOCH");
    squash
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
    /// One that was packed, which may be known all the same.
    fn of(file: PathBuf, folder: String, known: &[ImageLayer]) -> Result<Self, BuildError> {
        let id = files::digest(&file, &SHA512_256).map_err(FileError::at("read", &file))?;
        if let Some(layer) = known.iter().find(|layer| layer.id == id) {
            return Ok(Self::Known(layer.clone()));
        }
        let length = std::fs::metadata(&file).map_err(FileError::at("look at", &file))?.len();
        Ok(Self::New { id, about: NewLayer { length, folder }, file })
    }

    /// In bytes.
    fn length(&self) -> u64 {
        match self {
            Self::Known(layer) => layer.length.unsigned_abs(),
            Self::New { about, .. } => about.length,
        }
    }
}

/// Four significant digits and a binary unit.
fn size(bytes: u64) -> String {
    #[expect(clippy::cast_precision_loss, reason = "four digits are shown")]
    let mut value = bytes as f64;
    let mut units = ["B", "KiB", "MiB", "GiB"].into_iter();
    while value >= 1024.0 && units.len() > 1 {
        value /= 1024.0;
        units.next();
    }
    let before_point = if value < 10.0 {
        1
    } else if value < 100.0 {
        2
    } else if value < 1000.0 {
        3
    } else {
        4
    };
    let digits = if bytes < 1024 { 0 } else { 4 - before_point };
    format!("{value:.digits$} {}", units.next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_four_digits() {
        for (bytes, expected) in
            [(0, "0 B"), (1023, "1023 B"), (4096, "4.000 KiB"), (12_939_428, "12.34 MiB"), (1 << 30, "1.000 GiB")]
        {
            assert_eq!(size(bytes), expected);
        }
    }
}
