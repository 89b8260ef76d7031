//! Files that are there only while a command runs: `RUN --mount`. Nobody in a build may mount: they are put there, and
//! taken away again.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command as Process;

use flynn_receiver_client::FileError;

use crate::caches::Cache;
use crate::copy::{self, Attributes};
use crate::steps::Work;
use crate::{Ignored, Mount, Mounted, Secret, StepError, say};

/// What a command has beside the image.
#[derive(Debug, Default)]
pub(crate) struct Mounts {
    folders: Vec<Cache>,
    /// Those of scratch.
    empty: Vec<PathBuf>,
    files: Vec<Added>,
}

/// New files in a folder.
#[derive(Debug)]
struct Added {
    folder: PathBuf,
    new: New,
    /// The first folder on the way that was not there, if any.
    made: Option<PathBuf>,
}

#[derive(Debug)]
enum New {
    /// One, beside which the command may leave others.
    File(PathBuf),
    /// All but these: it is as if the folder was another one.
    AllBut(Vec<PathBuf>),
}

impl Mounts {
    /// Puts all there, and tells the command of it.
    pub(crate) fn open(mounts: &[Mount], work: &Work<'_>, process: &mut Process) -> Result<Self, StepError> {
        let mut open = Self::default();
        for mount in mounts {
            let target = work.settings.place(&work.settings.expand(&mount.target)?);
            let failed = FileError::at("put files at", &target);
            match &mount.what {
                Mounted::Cache(name) => {
                    let name = work.settings.expand(name)?.trim_matches('/').replace('/', "_");
                    let cache = Cache::open(target.clone(), &work.folder.join("caches").join(name));
                    open.folders.push(cache.map_err(failed)?);
                }
                Mounted::Scratch => {
                    let folder = work.folder.join(format!("scratch{}", open.empty.len()));
                    open.folders.push(Cache::open(target.clone(), &folder).map_err(failed)?);
                    open.empty.push(folder);
                }
                Mounted::Files { from, source } => {
                    let (folder, of_git) = work.source(from.as_deref());
                    let source = folder.join(work.settings.expand(source)?.trim_start_matches('/'));
                    let owner = of_git.then_some((0, 0));
                    let attributes = Attributes { owner, mode: None, of_git };
                    let about = source.symlink_metadata().map_err(FileError::at("find", &source))?;
                    let added = if about.is_dir() { Added::folder(&target) } else { Added::file(&target) };
                    open.files.push(added.map_err(FileError::at("make room for", &target))?);
                    for (from, to) in pairs(&source, &target).map_err(FileError::at("read", &source))? {
                        if to.symlink_metadata().is_ok() {
                            return Err(format!(
                                "the image has {} already: nothing can be mounted there",
                                to.display()
                            )
                            .into());
                        }
                        copy::copy(&from, &to, attributes, &Ignored::default())
                            .map_err(FileError::at("copy to", &to))?;
                    }
                }
                Mounted::Secret(secret) => {
                    let Some(value) = known(secret, work)? else { continue };
                    if let Some(variable) = &secret.variable {
                        process.env(variable, value);
                    }
                    if !mount.target.is_empty() {
                        open.files.push(Added::file(&target).map_err(failed)?);
                        let attributes =
                            Attributes { owner: Some(secret.owner), mode: Some(secret.mode.into()), of_git: false };
                        copy::write(value, &target, attributes).map_err(FileError::at("write", &target))?;
                    }
                }
            }
        }
        Ok(open)
    }

    /// Takes all away again, in the other order.
    pub(crate) fn close(self) -> io::Result<()> {
        self.files.into_iter().rev().try_for_each(Added::remove)?;
        self.folders.into_iter().rev().try_for_each(Cache::close)?;
        self.empty.into_iter().try_for_each(fs::remove_dir_all)
    }
}

/// Files with the places that they get: a folder's own are in the other one.
fn pairs(source: &Path, target: &Path) -> io::Result<Vec<(PathBuf, PathBuf)>> {
    if !source.is_dir() {
        return Ok(vec![(source.to_owned(), target.to_owned())]);
    }
    let pair = |entry: io::Result<fs::DirEntry>| entry.map(|entry| (entry.path(), target.join(entry.file_name())));
    fs::read_dir(source)?.map(pair).collect()
}

fn known<'a>(secret: &Secret, work: &'a Work<'_>) -> Result<Option<&'a str>, String> {
    let (name, value) = (&secret.name, work.settings.given.get(&secret.name));
    match value {
        None if secret.is_required => Err(format!("there is no secret {name}: `flynn env set {name}=…` gives it")),
        None => {
            say(&format!(" !     There is no secret {name}: the app has no variable of this name"));
            Ok(None)
        }
        Some(value) => Ok(Some(value)),
    }
}

impl Added {
    fn folder(path: &Path) -> io::Result<Self> {
        let made = make(path)?;
        Ok(Self { folder: path.to_owned(), new: New::AllBut(list(path)?), made })
    }

    fn file(path: &Path) -> io::Result<Self> {
        let folder = path.parent().unwrap_or(path);
        Ok(Self { folder: folder.to_owned(), new: New::File(path.to_owned()), made: make(folder)? })
    }

    fn remove(self) -> io::Result<()> {
        let gone = match self.new {
            // The command may have removed it.
            New::File(path) => Some(path).filter(|path| path.symlink_metadata().is_ok()).into_iter().collect(),
            New::AllBut(before) => {
                let mut now = list(&self.folder)?;
                now.retain(|path| !before.contains(path));
                now
            }
        };
        for path in gone {
            if path.symlink_metadata()?.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
        }
        let Some(made) = self.made else { return Ok(()) };
        // As far as the command has left nothing there.
        let ways = self.folder.ancestors().take_while(|path| path.starts_with(&made));
        ways.map(fs::remove_dir).take_while(io::Result::is_ok).for_each(drop);
        Ok(())
    }
}

/// Makes a folder; returns the first one on the way to it that was not there.
fn make(folder: &Path) -> io::Result<Option<PathBuf>> {
    let missing = folder.ancestors().take_while(|path| path.symlink_metadata().is_err()).last().map(Path::to_owned);
    fs::create_dir_all(folder)?;
    Ok(missing)
}

fn list(folder: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect()
}
