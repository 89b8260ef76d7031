//! Packages of Debian, npm, PyPI and conda-forge as a layer.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use crate::bootstrap::clean_script;
use crate::command::{CommandError, Tool};
use crate::packages::Package;
use crate::recipe::Registry;
use crate::squashfs::{Compression, Packer};

pub(crate) const NPM_PROJECT_FILES: [&str; 2] = ["package.json", "package-lock.json"];

/// Why a layer of packages cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error("`micromamba` is not installed: see https://mamba.readthedocs.io, and put the program on the PATH")]
    NoMicromamba,
    #[error("{operation} {}", path.display())]
    Io {
        operation: &'static str,
        path: PathBuf,
        #[source]
        err: io::Error,
    },
}

/// Puts the packages into a squashfs file; `work_dir` must exist. `debian` are the recipe's Debian packages.
pub(crate) fn build(
    recipe: &Registry,
    debian: &[Package],
    recipes_dir: &Path,
    work_dir: &Path,
    out: &Path,
    compression: Compression,
) -> Result<(), RegistryError> {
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
    for (path, source) in &recipe.npm_projects {
        install_npm_project(&recipes_dir.join(source), &folder(path)?)?;
    }
    for (path, packages) in &recipe.conda {
        install_conda_packages(packages, path, &folder(path)?, &dir.path().join("conda"))?;
    }
    let script = dir.path().join("clean");
    std::fs::write(&script, clean_script(&recipe.remove, &[])).map_err(io("write", &script))?;
    Tool::new("sh", "dash").args([&script, &root]).output()?;
    let options =
        ["--create", "--sort=name", "--mtime=@0", "--owner=0", "--group=0", "--numeric-owner", "--mode=go=rX,u+rw"];
    let packer = Packer::start(out, compression)?;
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

fn install_npm_project(source: &Path, target: &Path) -> Result<(), CommandError> {
    Tool::new("cp", "coreutils").args(NPM_PROJECT_FILES.map(|name| source.join(name))).args([target]).output()?;

    // Optional packages depend on the machine that builds, or have to be compiled.
    let options = ["ci", "--ignore-scripts", "--omit=optional", "--no-audit", "--no-fund", "--prefix"];
    Tool::new("npm", "npm").args(options).args([target]).output()?;

    // This record differs between versions of npm.
    Tool::new("rm", "coreutils").args(["-f"]).args([target.join("node_modules/.package-lock.json")]).output().map(drop)
}

/// Installs the packages into `target`, so that they work at `path` in the image.
fn install_conda_packages(
    packages: &[String],
    path: &str,
    target: &Path,
    downloads: &Path,
) -> Result<(), RegistryError> {
    // The installer insists on creating the directory.
    Tool::new("rmdir", "coreutils").args([target]).output()?;
    let installer = Tool::new("micromamba", "micromamba")
        .args(["create", "--yes", "--quiet", "--no-deps", "--always-copy", "--platform", "linux-64"])
        .args(["--override-channels", "--channel", "conda-forge", "--relocate-prefix", path, "--prefix"])
        .args([target])
        .args(packages)
        .with(|command| {
            command
                .env("HOME", downloads)
                .env("MAMBA_ROOT_PREFIX", downloads)
                .env("CONDA_PKGS_DIRS", downloads.join("pkgs"));
        });
    match installer.output() {
        Err(CommandError::Missing { .. }) => return Err(RegistryError::NoMicromamba),
        result => result?,
    };

    // These records hold the time and the paths of this build.
    Tool::new("rm", "coreutils").args(["-r"]).args([target.join("conda-meta")]).output()?;

    Tool::new("mkdir", "coreutils").args([target.join("licenses")]).output()?;
    for package in packages {
        // The layout of the downloads depends on the installer's version.
        let name = package.replace('=', "-");
        let search =
            Tool::new("find", "findutils").args([downloads]).args(["-path", &format!("*/{name}/info/licenses")]);
        if let Some(licenses) = search.text()?.lines().next() {
            Tool::new("cp", "coreutils").args(["-rT", licenses]).args([target.join("licenses").join(name)]).output()?;
        }
    }
    Ok(())
}
