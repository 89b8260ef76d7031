//! Compares importing a container image with `podman pull` of the same archive: 500 MB of this machine's files, in five
//! layers.
//!
//! We make a compressed file of each layer, which all hosts mount; podman unpacks it for this machine alone.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use flynn_layer::Tar;
use flynn_oci::{Digest, Image, Layer};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::json;
use tokio_util::io::{StreamReader, SyncIoBridge};

use crate::fixture::runtime;
use crate::router::testbed::program;
use crate::table::{Series, Table};

/// Where the files are from.
const FILES: [&str; 3] = ["/usr/lib", "/usr/share", "/usr/bin"];
const LAYERS: usize = 5;
const LAYER_BYTES: u64 = 100_000_000;
/// Each takes some seconds.
const ROUNDS: usize = 3;
/// As many layers as `flynn-system docker-receive` converts at a time.
const CONCURRENCY: usize = 2;

pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    // Use this program's directory, because the temporary directory may be in memory.
    let dir = tempfile::tempdir_in(program("")?)?;
    let archive = archive(dir.path())?;
    let (mut ours, mut theirs) = (Series::default(), Series::default());
    for _ in 0..rounds.clamp(1, ROUNDS) {
        let out = tempfile::tempdir_in(dir.path())?;
        let started_at = Instant::now();
        runtime().block_on(import(&archive, out.path()))?;
        ours.push(started_at.elapsed().as_secs_f64());
        let started_at = Instant::now();
        pull(&archive, out.path())?;
        theirs.push(started_at.elapsed().as_secs_f64());
    }
    table.compare("import of an image archive of 500 MB, s", &ours, "podman pull", &theirs, 1.0);
    Ok(())
}

/// Writes an image as `docker save` does.
fn archive(dir: &Path) -> anyhow::Result<PathBuf> {
    let (mut files, mut ids, mut names) = (Files::new(), Vec::new(), Vec::new());
    for number in 0..LAYERS {
        let name = format!("{number}.tar");
        let path = dir.join(&name);
        let mut tar = tar::Builder::new(File::create(&path)?);
        tar.follow_symlinks(false);
        let mut bytes = 0;
        while bytes < LAYER_BYTES {
            let (file, length) = files.next().context("this machine has too few files")?;
            tar.append_path_with_name(&file, file.strip_prefix("/")?)?;
            bytes += length;
        }
        tar.finish()?;
        ids.push(Digest::of(&std::fs::read(&path)?).to_string());
        names.push(name);
    }
    let config = json!({ "architecture": "amd64", "os": "linux", "config": { "Cmd": ["/bin/true"] },
        "rootfs": { "type": "layers", "diff_ids": ids } });
    std::fs::write(dir.join("config.json"), config.to_string())?;
    let manifest = json!([{ "Config": "config.json", "RepoTags": ["localhost/bench:latest"], "Layers": names }]);
    std::fs::write(dir.join("manifest.json"), manifest.to_string())?;
    let archive = dir.join("image.tar");
    run(Command::new("tar")
        .arg("-C")
        .arg(dir)
        .arg("-cf")
        .arg(&archive)
        .args(["manifest.json", "config.json"])
        .args(names))?;
    Ok(archive)
}

/// Regular files, directory after directory, with their lengths.
struct Files(Vec<PathBuf>);

impl Files {
    fn new() -> Self {
        Self(FILES.iter().rev().map(PathBuf::from).collect())
    }
}

impl Iterator for Files {
    type Item = (PathBuf, u64);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let path = self.0.pop()?;
            let Ok(metadata) = path.symlink_metadata() else { continue };
            if metadata.is_file() {
                return Some((path, metadata.len()));
            }
            if metadata.is_dir() {
                let mut inside: Vec<_> = std::fs::read_dir(path).ok()?.flatten().map(|entry| entry.path()).collect();
                inside.sort();
                self.0.extend(inside.into_iter().rev());
            }
        }
    }
}

async fn import(archive: &Path, dir: &Path) -> anyhow::Result<()> {
    let image = Image::from_archive(archive, "amd64")?;
    let layers = stream::iter(&image.layers).map(|layer| convert(&image, layer, dir));
    layers.buffer_unordered(CONCURRENCY).try_collect().await
}

async fn convert(image: &Image, layer: &Layer, dir: &Path) -> anyhow::Result<()> {
    let source = SyncIoBridge::new(StreamReader::new(image.open(layer).await?));
    let dir = dir.to_owned();
    let id = layer.id;
    flynn_tasks::blocking(move || {
        let mut tar = Tar::receive(source, &dir)?;
        ensure!(tar.id == id, "layer {id} has changed");
        tar.convert(&dir.join(id.hex()))?;
        Ok(())
    })
    .await?
}

fn pull(archive: &Path, dir: &Path) -> anyhow::Result<()> {
    // In a mount namespace of its own: podman leaves a mount of its storage.
    let mut podman = Command::new("unshare");
    podman.args(["--mount", "podman", "--events-backend=none", "--storage-driver=overlay"]);
    for (flag, name) in [("--root", "root"), ("--tmpdir", "tmp")] {
        podman.arg(flag).arg(dir.join(name));
    }
    // podman limits this path to 50 characters.
    let run_dir = tempfile::tempdir()?;
    podman.arg("--runroot").arg(run_dir.path());
    run(podman.args(["pull", "--quiet"]).arg(format!("docker-archive:{}", archive.display())))
}

fn run(command: &mut Command) -> anyhow::Result<()> {
    let output = command.output().with_context(|| format!("run {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
