//! Where the programs under test are.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};

/// Names a directory with `flynn-host`, `flynn-init`, `flynn-cluster` and `flynn-system` in it, instead of the
/// directory of this program.
const BIN_DIR_VAR: &str = "FLYNN_BIN_DIR";

/// Directories where cargo may have put programs: that of this program, and the two above it.
fn dirs() -> anyhow::Result<Vec<PathBuf>> {
    let mut dirs: Vec<_> = std::env::var_os(BIN_DIR_VAR).map(PathBuf::from).into_iter().collect();
    let this = std::env::current_exe().context("find this program")?;

    // A test lies further down than the programs do, in `build/PACKAGE/HASH/out`.
    let is_test = this.parent().is_some_and(|dir| dir.ends_with("out"));
    let depth = if is_test { 5 } else { 1 };
    dirs.extend(this.ancestors().skip(depth).take(3).map(Path::to_owned));
    Ok(dirs)
}

fn find(name: &str, package: &str) -> anyhow::Result<PathBuf> {
    let dirs = dirs()?;
    match dirs.iter().map(|dir| dir.join(name)).find(|path| path.is_file()) {
        Some(path) => Ok(path),
        None => {
            bail!("there is no {name} in {dirs:?}: build it with `cargo build -p {package}`, or set {BIN_DIR_VAR}")
        }
    }
}

/// The program that runs as the hub and as process 1 of each host.
pub(crate) fn cluster() -> anyhow::Result<PathBuf> {
    find("flynn-cluster", "flynn-harness")
}

/// The daemon.
pub(crate) fn host() -> anyhow::Result<PathBuf> {
    find("flynn-host", "flynn-host-bin")
}

/// The system components in one program.
///
/// # Errors
/// When it was not built.
pub fn system() -> anyhow::Result<PathBuf> {
    find("flynn-system", "flynn-system")
}

/// Process 1 of containers: the static one of `script/lib/build.sh`, which runs in any image.
pub fn init() -> anyhow::Result<PathBuf> {
    if let Some(path) = std::env::var_os("FLYNN_INIT") {
        return Ok(path.into());
    }
    find("programs/flynn-init", "flynn-init").or_else(|_| find("flynn-init", "flynn-init"))
}
