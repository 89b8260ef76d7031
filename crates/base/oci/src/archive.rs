//! Images in files: as `docker save` writes them, and OCI layouts.

use std::path::Path;

use serde::Deserialize;

use crate::config::Config;
use crate::files::Files;
use crate::image::{Layer, LayerLocation};
use crate::manifest::{MAX_DEPTH, Manifest, choose};
use crate::{Digest, Error};

/// `manifest.json` of `docker save`.
const DOCKER: &str = "manifest.json";
/// OCI image specification "Image Layout".
const LAYOUT: &str = "index.json";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerManifest {
    config: String,
    layers: Vec<String>,
}

/// The image of an archive, and where its layers are.
pub(crate) fn read(files: &Files, path: &Path, architecture: &str) -> Result<(Config, Vec<Layer>), Error> {
    let (config, names) = if let Some(bytes) = files.read(DOCKER)? {
        docker_archive(files, &bytes)?
    } else if let Some(bytes) = files.read(LAYOUT)? {
        layout(files, &bytes, architecture)?
    } else {
        let text = format!("{} is not an image: it has neither {DOCKER} nor {LAYOUT}", path.display());
        return Err(Error::InvalidImage(text));
    };
    let locations = names.into_iter().map(|name| {
        let location = files.find(&name).ok_or_else(|| missing(&name))?;
        Ok((location.length, LayerLocation::File { path: location.path, offset: location.offset }))
    });
    let layers = Layer::of(&config, locations.collect::<Result<_, Error>>()?)?;
    Ok((config, layers))
}

fn missing(name: &str) -> Error {
    Error::InvalidImage(format!("the archive is not complete: it lacks {name}"))
}

fn json<T: serde::de::DeserializeOwned>(bytes: &[u8], name: &str) -> Result<T, Error> {
    serde_json::from_slice(bytes).map_err(|err| Error::Json { what: format!("{name} in the archive"), err })
}

fn docker_archive(files: &Files, bytes: &[u8]) -> Result<(Config, Vec<String>), Error> {
    let mut images: Vec<DockerManifest> = json(bytes, DOCKER)?;
    let (Some(image), true) = (images.pop(), images.is_empty()) else {
        // Count again, because `pop` has changed the list.
        let count = json::<Vec<serde::de::IgnoredAny>>(bytes, DOCKER)?.len();
        return Err(Error::InvalidImage(format!("expected 1 docker manifest, got {count}")));
    };
    let config = files.read(&image.config)?.ok_or_else(|| missing(&image.config))?;
    Ok((json(&config, &image.config)?, image.layers))
}

fn layout(files: &Files, bytes: &[u8], architecture: &str) -> Result<(Config, Vec<String>), Error> {
    let blob = |digest: Digest| {
        let name = name(digest);
        let bytes = files.read(&name)?.ok_or_else(|| missing(&name))?;
        let found = Digest::of(&bytes);
        if found == digest { Ok(bytes) } else { Err(Error::Digest { what: name, found }) }
    };
    let mut manifest: Manifest = json(bytes, LAYOUT)?;
    for _ in 0..MAX_DEPTH {
        match manifest {
            Manifest::Image { config, layers } => {
                let config = json(&blob(config.digest)?, &name(config.digest))?;
                return Ok((config, layers.iter().map(|layer| name(layer.digest)).collect()));
            }
            Manifest::Index { manifests } => {
                let chosen = choose(&manifests, architecture)?;
                manifest = Manifest::parse(&blob(chosen)?, &name(chosen))?;
            }
        }
    }
    Err(Error::InvalidImage("the archive has lists of lists of images".into()))
}

fn name(digest: Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}
