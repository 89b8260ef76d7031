//! Writes the files that people download by hand: the bundles, the installer, the programs, and their checksums.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use anyhow::Context as _;
use flynn_durable::AtomicFile;
use flynn_release::manifest::{bundle_name, full_bundle_name, layer_target, manifest_target, program_target};
use flynn_release::{BUNDLE_VERSION_FILE, Manifest, file_sha256};

use crate::installer;
use crate::repository::Repository;

/// A bundle is a tar of the repository's `metadata` files and of this release's targets.
pub(crate) fn write(
    repository: &Repository,
    manifest: &Manifest,
    metadata: &[String],
    output: &Path,
) -> anyhow::Result<()> {
    let version = manifest.version;
    let path_of = |name: &str| anyhow::Ok(repository.dir.join(repository.target(name)?.path()));
    let script = path_of(&installer::target(version))?;
    fs::create_dir_all(output).with_context(|| format!("create {}", output.display()))?;

    let bundles = [(bundle_name(version), manifest.current_layers()), (full_bundle_name(version), manifest.layers())];
    let mut names = Vec::new();
    for (bundle, layers) in bundles {
        let programs = manifest.programs.iter().map(|name| program_target(name, version));
        let layers = layers.iter().map(|id| layer_target(id));
        let mut files = metadata.to_vec();
        for name in [manifest_target(version)].into_iter().chain(programs).chain(layers) {
            files.push(repository.target(&name)?.path());
        }

        let written = AtomicFile::new(&output.join(&bundle)).write_with(|file| {
            let mut tar = tar::Builder::new(file);
            let line = format!("{version}\n");
            tar.append_data(&mut header(line.len() as u64, 0o644), BUNDLE_VERSION_FILE, line.as_bytes())?;
            append(&mut tar, installer::NAME, &script, 0o755)?;
            files.iter().try_for_each(|name| append(&mut tar, name, &repository.dir.join(name), 0o644))?;
            tar.finish()
        });
        written.with_context(|| format!("write {bundle} in {}", output.display()))?;
        names.push(bundle);
    }

    crate::copy(&script, &output.join(installer::NAME), 0o755)?;
    names.push(installer::NAME.to_owned());
    for program in manifest.programs.iter().filter(|name| *name != "flynn-init") {
        crate::copy(&path_of(&program_target(program, version))?, &output.join(program), 0o755)?;
        names.push(program.clone());
    }
    let mut sums = String::new();
    for name in names {
        sums += &format!("{}  {name}\n", file_sha256(&output.join(&name))?.1);
    }
    Ok(AtomicFile::new(&output.join("SHA256SUMS")).write(sums)?)
}

fn append(tar: &mut tar::Builder<&mut File>, name: &str, path: &Path, mode: u32) -> io::Result<()> {
    let file = File::open(path)?;
    tar.append_data(&mut header(file.metadata()?.len(), mode), name, file)
}

/// Has no owner or time, so that equal files give an equal bundle.
fn header(size: u64, mode: u32) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_size(size);
    header.set_mode(mode);
    header.set_uid(0);
    header.set_gid(0);
    header
}
