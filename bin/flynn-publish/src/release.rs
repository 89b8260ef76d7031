//! Adds the programs, layers and manifest of a release to a repository.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use flynn_release::manifest::{LINUX_CLIENT, layer_target, manifest_target, program_target};
use flynn_release::{Manifest, Version};
use flynn_types::image::Artifact;

use crate::repository::Repository;

pub(crate) fn add(
    repository: &mut Repository,
    version: Version,
    programs: &Path,
    images: &Path,
) -> anyhow::Result<Manifest> {
    let mut manifest =
        Manifest { version, programs: BTreeSet::new(), images: BTreeMap::new(), optional_layers: BTreeMap::new() };
    for (name, path) in files(programs)? {
        repository.add_file(&program_target(&name, version), &path)?;
        manifest.programs.insert(name);
    }
    for name in ["flynn-host", "flynn-init", LINUX_CLIENT] {
        ensure!(manifest.programs.contains(name), "{} lacks {name}", programs.display());
    }
    let mut layers = BTreeMap::new();
    for (name, path) in files(images)? {
        let Some(name) = name.strip_suffix(".json") else { continue };
        let artifact: Artifact =
            serde_json::from_slice(&fs::read(&path)?).with_context(|| format!("parse {}", path.display()))?;
        layers.extend(artifact.mountspecs().into_iter().map(|layer| (layer.id, layer.url)));
        let artifact = Artifact { uri: String::new(), layer_url_template: String::new(), ..artifact };
        manifest.images.insert(name.to_owned(), artifact);
    }
    let core = manifest.core_layers();
    for (id, url) in layers {
        let path = url.strip_prefix("file://").with_context(|| format!("the layer {url} is not a local file"))?;
        repository.add_file(&layer_target(&id), Path::new(path))?;
        if !core.contains(&id) {
            let sha256 = repository.target(&layer_target(&id))?.sha256.clone();
            manifest.optional_layers.insert(id, sha256);
        }
    }
    repository.add_content(&manifest_target(version), &serde_json::to_vec(&manifest)?)?;
    Ok(manifest)
}

fn files(dir: &Path) -> anyhow::Result<BTreeMap<String, PathBuf>> {
    let entries = fs::read_dir(dir).with_context(|| format!("list {}", dir.display()))?;
    Ok(entries.flatten().map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path())).collect())
}
