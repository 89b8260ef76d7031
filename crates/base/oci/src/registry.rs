//! Images of a registry (OCI distribution specification, "Pull").

use std::io;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use flynn_http_client::{ByteStream, Egress};
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::StatusCode;

use crate::image::Content;
use crate::login::Login;
use crate::manifest::{Descriptor, MAX_DEPTH, Manifest, choose};
use crate::session::{Session, read_body};
use crate::{Config, Digest, Error, Reference, retry};

/// A registry client for one image.
#[derive(Debug)]
pub(crate) struct Registry(Session);

impl Registry {
    pub(crate) fn new(reference: Reference, login: Option<Login>, egress: &Egress) -> Self {
        Self(Session::new(reference, login, egress))
    }

    /// Returns the configuration and layers of the image for a platform.
    pub(crate) async fn image(&self, architecture: &str) -> Result<(Config, Vec<Descriptor>), Error> {
        let reference = &self.0.reference;
        let mut version = reference.version().to_owned();
        for _ in 0..MAX_DEPTH {
            let what = format!("the manifest of {reference}");
            match Manifest::parse(&self.read("manifests", &version, &what).await?, &what)? {
                Manifest::Image { config, layers } => {
                    let what = format!("the configuration of {reference}");
                    let bytes = self.read("blobs", &config.digest.to_string(), &what).await?;
                    return Ok((serde_json::from_slice(&bytes).map_err(|err| Error::Json { what, err })?, layers));
                }
                Manifest::Index { manifests } => version = choose(&manifests, architecture)?.to_string(),
            }
        }
        Err(Error::InvalidImage(format!("{reference} is a list of lists of images")))
    }

    /// Reads a manifest or a small blob into memory. Verifies it if `version` is a digest.
    async fn read(&self, kind: &str, version: &str, what: &str) -> Result<Vec<u8>, Error> {
        let response = self.0.get(&format!("{kind}/{version}"), 0, what).await?;
        let bytes = read_body(response, what).await?;
        let found = Digest::of(&bytes);
        match version.parse::<Digest>() {
            Ok(expected) if expected != found => Err(Error::Digest { what: what.to_owned(), found }),
            _ => Ok(bytes),
        }
    }

    /// Streams a layer. The download resumes if its connection breaks.
    pub(crate) async fn open(self: &Arc<Self>, digest: Digest) -> Result<Content, Error> {
        let (body, position) = self.open_at(digest, 0).await?;
        let download = LayerDownload { registry: Arc::clone(self), digest, body, position, delivered: 0 };
        let chunks = futures_util::stream::try_unfold(download, |mut download| async move {
            Ok::<_, Error>(download.next_chunk().await?.map(|chunk| (chunk, download)))
        });
        Ok(chunks.map_err(io::Error::other).boxed())
    }

    /// Returns a blob's bytes and their position, which is 0 if the server ignores ranges.
    async fn open_at(&self, digest: Digest, offset: u64) -> Result<(ByteStream, u64), Error> {
        let response = self.0.get(&format!("blobs/{digest}"), offset, &format!("blob {digest}")).await?;
        let position = if response.status() == StatusCode::PARTIAL_CONTENT { offset } else { 0 };
        Ok((response.into_body(), position))
    }
}

struct LayerDownload {
    registry: Arc<Registry>,
    digest: Digest,
    body: ByteStream,
    /// The offset in the layer of the body's next byte.
    position: u64,
    /// How many bytes the reader has.
    delivered: u64,
}

impl LayerDownload {
    async fn next_chunk(&mut self) -> Result<Option<Bytes>, Error> {
        let mut failures = 0;
        loop {
            match self.body.try_next().await {
                Ok(None) => return Ok(None),
                Ok(Some(chunk)) => {
                    let repeated = usize::try_from(self.delivered - self.position).unwrap_or(usize::MAX);
                    self.position += chunk.len() as u64;
                    if repeated < chunk.len() {
                        self.delivered = self.position;
                        return Ok(Some(chunk.slice(repeated..)));
                    }
                }
                Err(err) => {
                    failures += 1;
                    let Some(delay) = retry::delay(failures, None, SystemTime::now()) else {
                        return Err(Error::Registry { what: format!("blob {}", self.digest), err });
                    };
                    tokio::time::sleep(delay).await;
                    (self.body, self.position) = self.registry.open_at(self.digest, self.delivered).await?;
                }
            }
        }
    }
}
