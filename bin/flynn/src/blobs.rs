//! Transfers files to and from the blob store. It is reachable only inside the cluster, so one-off jobs run curl.

use std::fs::File;
use std::io::{self, Read, Seek as _};

use digest_io::IoWrapper;
use flynn_controller_client::Client;
use flynn_types::controller::{NewJob, Release};
use flynn_types::image::{Artifact, ImageLayer};
use sha2::{Digest as _, Sha512_256};

use crate::attach::{self, Sink, Source};
use crate::failure::Failure;

const APP: &str = "blobstore";
/// Artifact metadata key that marks its layers as stored in the blob store.
const BLOBSTORE_META_KEY: &str = "blobstore";
/// Name of a layer's hash, which is also its id.
const HASH: &str = "sha512_256";

/// The blob store of a cluster.
pub(crate) struct Blobstore<'a> {
    controller: &'a Client,
    release: Release,
}

impl<'a> Blobstore<'a> {
    pub(crate) async fn of(controller: &'a Client) -> Result<Self, Failure> {
        let release = controller.without_secrets().app_release(APP).await?;
        let release = release.ok_or_else(|| Failure::new("the cluster has no blob store"))?;
        Ok(Self { controller, release })
    }

    /// Downloads a file.
    pub(crate) async fn fetch(&self, url: &str, to: Sink) -> Result<(), Failure> {
        self.curl(&["--location", url], Box::new(io::empty()), to).await
    }

    /// Uploads a file, replacing an existing one.
    pub(crate) async fn put(&self, url: &str, from: Source) -> Result<(), Failure> {
        self.curl(&["--request", "PUT", "--upload-file", "-", url], from, Box::new(io::sink())).await
    }

    async fn curl(&self, words: &[&str], input: Source, output: Sink) -> Result<(), Failure> {
        let args = ["curl", "--silent", "--show-error", "--fail"].iter().chain(words);
        let job = NewJob {
            release_id: self.release.id.clone(),
            // The release's environment has the key for writing.
            release_env: true,
            args: args.map(|word| (*word).to_owned()).collect(),
            disable_log: true,
            ..NewJob::default()
        };
        attach::pipe(self.controller, APP, job, input, output).await.map_err(|failure| match failure {
            Failure::Exit(status) => {
                let url = words.last().unwrap_or(&"");
                Failure::new(format!("{url} cannot be reached in the cluster: curl ended with status {status}"))
            }
            other @ Failure::Message { .. } => other,
        })
    }
}

/// Whether the files of an artifact are in the blob store.
pub(crate) fn is_stored(artifact: &Artifact) -> bool {
    artifact.kind == "flynn" && artifact.meta.get(BLOBSTORE_META_KEY).is_some_and(|value| value == "true")
}

/// Returns the layers of an artifact without duplicates.
pub(crate) fn layers(artifact: &Artifact) -> Vec<&ImageLayer> {
    let all = artifact.manifest.iter().flat_map(|manifest| &manifest.rootfs).flat_map(|rootfs| &rootfs.layers);
    let mut layers: Vec<&ImageLayer> = Vec::new();
    for layer in all {
        if layers.iter().all(|other| other.id != layer.id) {
            layers.push(layer);
        }
    }
    layers
}

/// Verifies a layer's length and hash against its manifest.
pub(crate) fn check(layer: &ImageLayer, contents: &mut impl Read) -> Result<(), Failure> {
    let mut hash = IoWrapper(Sha512_256::new());
    let length = io::copy(contents, &mut hash)?;
    let hash: String = hash.0.finalize().iter().map(|byte| format!("{byte:02x}")).collect();
    let id = &layer.id;
    if layer.length > 0 && u64::try_from(layer.length).is_ok_and(|expected| expected != length) {
        return Err(Failure::new(format!("layer {id} has {length} bytes, and its image says {}", layer.length)));
    }
    match layer.hashes.get(HASH) {
        Some(expected) if *expected != hash => Err(Failure::new(format!("layer {id} is damaged: its hash is {hash}"))),
        _ => Ok(()),
    }
}

/// Rewinds a file and runs [`check`] on it.
pub(crate) fn check_file(layer: &ImageLayer, mut file: &File) -> Result<(), Failure> {
    file.rewind()?;
    check(layer, &mut file)
}
