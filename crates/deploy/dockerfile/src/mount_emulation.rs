//! Emulates `RUN --mount`. Build jobs cannot mount, so files are added before the command and removed afterwards.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command as Process;

use flynn_receiver_client::FileError;

use crate::cache_mount::{Access, Cache};
use crate::copy::{self, Attributes};
use crate::executor::Executor;
use crate::mount::parse_number;
use crate::mount_point::{Covered, NewDirs, remove_all};
use crate::users::User;
use crate::{CacheAccess, IgnoreRules, Mount, MountKind, SecretMount, StepError, print_line};

/// The active mounts of a command.
#[derive(Debug, Default)]
pub(crate) struct Mounts {
    /// One mount may lie in another, so these are undone in reverse order.
    changes: Vec<Change>,
}

#[derive(Debug)]
enum Change {
    Cache(Cache),
    Files(AddedFiles),
    Covered(Covered),
}

/// Files that were added to a directory.
#[derive(Debug)]
struct AddedFiles {
    dir: PathBuf,
    cleanup: Cleanup,
    created: NewDirs,
}

#[derive(Debug)]
enum Cleanup {
    /// Remove only this file; the command may leave others next to it.
    File(PathBuf),
    /// Remove everything except these entries, as if the directory were unmounted.
    AllBut(Vec<PathBuf>),
}

impl Mounts {
    /// Sets up all mounts and adds secrets to the command's environment.
    pub(crate) fn open(
        mounts: &[Mount],
        executor: &Executor<'_>,
        user: &User,
        process: &mut Process,
    ) -> Result<Self, StepError> {
        let mut open = Self::default();
        for mount in mounts {
            let target = executor.settings.resolve_path(&executor.settings.expand(&mount.target)?);
            let failed = FileError::at("put files at", &target);
            match &mount.kind {
                MountKind::Cache(name) => {
                    let name = Some(executor.settings.expand(name)?).filter(|name| !name.is_empty());
                    let name = name.unwrap_or_else(|| target.display().to_string()).trim_matches('/').replace('/', "_");
                    let access = access_to_cache(&mount.cache_access, executor, user)?;
                    let cache = Cache::open(target.clone(), Some(executor.dir.join("caches").join(name)), access);
                    open.changes.push(Change::Cache(cache.map_err(failed)?));
                }
                MountKind::Tmpfs => {
                    // As in Docker, only a new directory is open to all.
                    let access = Access { owner: (user.uid, user.gid), mode: (!target.exists()).then_some(0o1777) };
                    open.changes.push(Change::Cache(Cache::open(target.clone(), None, access).map_err(failed)?));
                }
                MountKind::Bind { from, source } => {
                    let (dir, from_git) = executor.source(from.as_deref());
                    let source = dir.join(executor.settings.expand(source)?.trim_start_matches('/'));
                    let attributes = Attributes { owner: from_git.then_some((0, 0)), mode: None, from_git };
                    let metadata = source.symlink_metadata().map_err(FileError::at("find", &source))?;
                    let added = if metadata.is_dir() { AddedFiles::dir(&target) } else { AddedFiles::file(&target) };
                    let added = added.map_err(FileError::at("make room for", &target))?;

                    for (from, to) in pairs(&source, &target).map_err(FileError::at("read", &source))? {
                        if to.symlink_metadata().is_ok() {
                            let saved = executor.dir.join(format!("covered{}", open.changes.len()));
                            let covered = Covered::put_aside(to.clone(), saved);
                            open.changes.push(Change::Covered(covered.map_err(FileError::at("put aside", &to))?));
                        }
                        copy::copy(&from, &to, attributes, &IgnoreRules::default())
                            .map_err(FileError::at("copy to", &to))?;
                    }
                    open.changes.push(Change::Files(added));
                }
                MountKind::Secret(secret) => {
                    let Some(value) = secret_value(secret, executor)? else { continue };
                    if let Some(variable) = &secret.variable {
                        process.env(variable, value);
                    }
                    if !mount.target.is_empty() {
                        open.changes.push(Change::Files(AddedFiles::file(&target).map_err(failed)?));
                        let attributes =
                            Attributes { owner: Some(secret.owner), mode: Some(secret.mode.into()), from_git: false };
                        copy::write(value, &target, attributes).map_err(FileError::at("write", &target))?;
                    }
                }
            }
        }
        Ok(open)
    }

    pub(crate) fn close(self) -> io::Result<()> {
        for change in self.changes.into_iter().rev() {
            match change {
                Change::Cache(cache) => cache.close()?,
                Change::Files(files) => files.remove()?,
                Change::Covered(covered) => covered.put_back()?,
            }
        }
        Ok(())
    }
}

/// Without options, a cache belongs to the command's user.
fn access_to_cache(options: &CacheAccess, executor: &Executor<'_>, user: &User) -> Result<Access, StepError> {
    let number = |name, text: &Option<String>, radix| -> Result<Option<u32>, StepError> {
        let text = executor.settings.expand(text.as_deref().unwrap_or_default())?;
        Ok((!text.is_empty()).then(|| parse_number(name, &text, radix)).transpose()?)
    };

    let uid = number("uid", &options.uid, 10)?.unwrap_or(user.uid);
    let gid = number("gid", &options.gid, 10)?.unwrap_or(user.gid);
    Ok(Access { owner: (uid, gid), mode: number("mode", &options.mode, 8)? })
}

/// Pairs a file, or each entry of a directory, with its destination.
fn pairs(source: &Path, target: &Path) -> io::Result<Vec<(PathBuf, PathBuf)>> {
    if !source.is_dir() {
        return Ok(vec![(source.to_owned(), target.to_owned())]);
    }
    let pair = |entry: io::Result<fs::DirEntry>| entry.map(|entry| (entry.path(), target.join(entry.file_name())));
    fs::read_dir(source)?.map(pair).collect()
}

fn secret_value<'a>(secret: &SecretMount, executor: &'a Executor<'_>) -> Result<Option<&'a str>, String> {
    let (name, value) = (&secret.name, executor.settings.build_args.get(&secret.name));
    match value {
        None if secret.is_required => Err(format!("there is no secret {name}: `flynn env set {name}=…` gives it")),
        None => {
            print_line(&format!(" !     There is no secret {name}: the app has no variable of this name"));
            Ok(None)
        }
        Some(value) => Ok(Some(value)),
    }
}

impl AddedFiles {
    fn dir(path: &Path) -> io::Result<Self> {
        let created = NewDirs::create(path)?;
        Ok(Self { dir: path.to_owned(), cleanup: Cleanup::AllBut(list(path)?), created })
    }

    fn file(path: &Path) -> io::Result<Self> {
        let dir = path.parent().unwrap_or(path);
        Ok(Self { dir: dir.to_owned(), cleanup: Cleanup::File(path.to_owned()), created: NewDirs::create(dir)? })
    }

    fn remove(self) -> io::Result<()> {
        match self.cleanup {
            Cleanup::File(path) => remove_all(&path)?,
            Cleanup::AllBut(before) => {
                list(&self.dir)?.iter().filter(|path| !before.contains(path)).try_for_each(|path| remove_all(path))?;
            }
        }
        self.created.remove();
        Ok(())
    }
}

fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect()
}
