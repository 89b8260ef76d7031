//! Lets the scenarios of one run share the output of `script/release`, which hashes and writes gigabytes.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

/// `script/test` sets this to an empty folder beside those of the clusters, and removes that folder at its end.
const CACHE_VARIABLE: &str = "FLYNN_TEST_RELEASES";

/// Adds a version to the folders `dist` and `keys` in `dir`. Calls `release` for that, unless another scenario has already added
/// this version to the same repository. The files are hard links, so a scenario must not change them in place.
pub(crate) fn reuse_or(dir: &Path, version: &str, release: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let Some(cache) = std::env::var_os(CACHE_VARIABLE).map(PathBuf::from) else { return release() };

    // The signed timestamp identifies both the keys and the earlier releases.
    let mut repository = DefaultHasher::new();
    fs::read(dir.join("dist/repository/timestamp.json")).ok().hash(&mut repository);
    let entry = cache.join(format!("{version}-{:x}", repository.finish()));

    let lock = File::create(entry.with_added_extension("lock"))?;
    lock.lock()?;
    if entry.exists() {
        return link_release(&entry, dir, version);
    }

    release()?;
    let unfinished = tempfile::tempdir_in(&cache)?;
    link_release(dir, unfinished.path(), version)?;
    Ok(fs::rename(unfinished.keep(), entry)?)
}

fn link_release(from: &Path, to: &Path, version: &str) -> anyhow::Result<()> {
    let mut copy = Command::new("cp");
    copy.current_dir(from).args(["--recursive", "--link", "--force", "--parents"]);
    copy.args(["keys", "dist/repository", &format!("dist/{version}")]).arg(to);
    ensure!(copy.status().context("run cp")?.success(), "cannot link {version} into {}", to.display());
    Ok(())
}
