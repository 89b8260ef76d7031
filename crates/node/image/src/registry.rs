//! Packages of Debian, npm and PyPI as a layer.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use crate::bootstrap::clean_script;
use crate::command::{CommandError, Tool};
use crate::packages::Package;
use crate::recipe::Registry;
use crate::squashfs::Packer;

/// Why a layer of packages cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error("{operation} {}", path.display())]
    Io {
        operation: &'static str,
        path: PathBuf,
        #[source]
        err: io::Error,
    },
}

/// Puts the packages into a squashfs file; `work_dir` must exist. `debian` are the recipe's Debian packages.
pub(crate) fn build(recipe: &Registry, debian: &[Package], work_dir: &Path, out: &Path) -> Result<(), RegistryError> {
    let io = |operation, path: &Path| {
        let path = path.to_owned();
        move |err| RegistryError::Io { operation, path, err }
    };
    let dir = tempfile::Builder::new()
        .prefix("registry-")
        .tempdir_in(work_dir)
        .map_err(io("create a directory in", work_dir))?;
    let root = dir.path().join("root");
    let folder = |path: &str| {
        let folder = root.join(path.trim_start_matches('/'));
        std::fs::create_dir_all(&folder).map_err(io("make", &folder))?;
        Ok::<_, RegistryError>(folder)
    };
    for package in debian {
        Tool::new("cp", "coreutils").args(["-aT"]).args([&package.root, &folder("/")?]).output()?;
    }
    for (path, package) in &recipe.npm {
        let pack = Tool::new("npm", "npm").args(["pack", "--silent", "--pack-destination"]).args([dir.path()]);
        let archive = dir.path().join(pack.args([package]).text()?.trim());
        // A package has one top-level directory, whose name varies.
        let tar = Tool::new("tar", "tar").args(["--strip-components=1", "--no-same-owner", "-xzf"]).args([&archive]);
        tar.args(["-C".as_ref(), folder(path)?.as_os_str()]).output()?;
    }
    for (path, package) in &recipe.pypi {
        let options = ["install", "--quiet", "--no-deps", "--no-compile", "--only-binary=:all:", "--target"];
        let pip = Tool::new("python3", "python3-pip").args(["-m", "pip", "--disable-pip-version-check"]);
        pip.args(options).args([folder(path)?]).args([package]).output()?;
    }
    let script = dir.path().join("clean");
    std::fs::write(&script, clean_script(&recipe.remove, &[])).map_err(io("write", &script))?;
    Tool::new("sh", "dash").args([&script, &root]).output()?;
    let options =
        ["--create", "--sort=name", "--mtime=@0", "--owner=0", "--group=0", "--numeric-owner", "--mode=go=rX,u+rw"];
    let packer = Packer::start(out)?;
    let (mut child, checker) = Tool::new("tar", "tar")
        .args(options)
        .args(["-C".as_ref(), root.as_os_str(), ".".as_ref()])
        .with(|tar| {
            tar.stdout(Stdio::piped()).stderr(Stdio::piped());
        })
        .spawn()?;
    let mut tar = child.stdout.take().expect("stdout is piped");
    packer.pack(|stdin| io::copy(&mut tar, stdin).map(drop))?.map_err(io("write", out))?;
    drop(tar);
    checker.check(child.wait_with_output())?;
    Ok(())
}
