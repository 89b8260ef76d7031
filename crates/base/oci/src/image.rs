//! An image for one platform.

use std::io::{self, SeekFrom};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use flynn_http_client::Egress;
use futures_util::{Stream, StreamExt as _};
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};
use tokio_util::io::ReaderStream;

use crate::files::Files;
use crate::login::Login;
use crate::registry::Registry;
use crate::{Config, Digest, Error, Reference, archive};

/// Bytes that are read from a file at once.
const CHUNK: usize = 256 << 10;

/// An image's configuration and layers.
#[derive(Debug)]
pub struct Image {
    pub config: Config,
    /// Bottom first. The same layer may be there twice.
    pub layers: Vec<Layer>,
    source: Source,
}

#[derive(Debug)]
enum Source {
    /// Kept because a temporary file may belong to it.
    Archive {
        _files: Files,
    },
    Registry(Arc<Registry>),
}

/// A layer of an image.
#[derive(Clone, Debug)]
pub struct Layer {
    /// The digest of the uncompressed tar.
    pub id: Digest,
    /// The stored size in bytes.
    pub size: u64,
    location: LayerLocation,
}

/// Where a layer's bytes are.
#[derive(Clone, Debug)]
pub(crate) enum LayerLocation {
    File { path: PathBuf, offset: u64 },
    Blob(Digest),
}

/// The bytes of a layer as they are stored: a tar, which may be compressed.
pub type Content = Pin<Box<dyn Stream<Item = io::Result<Bytes>> + Send>>;

impl Layer {
    /// Pairs sizes and locations with the layer ids in the configuration.
    pub(crate) fn of(config: &Config, locations: Vec<(u64, LayerLocation)>) -> Result<Vec<Self>, Error> {
        let ids = &config.rootfs.diff_ids;
        if ids.len() != locations.len() {
            let text = format!("the image has {} layers, but ids of {}", locations.len(), ids.len());
            return Err(Error::InvalidImage(text));
        }
        let layers = ids.iter().zip(locations);
        Ok(layers.map(|(id, (size, location))| Self { id: *id, size, location }).collect())
    }
}

impl Image {
    /// Reads what `docker save` wrote, or an OCI layout: a tar file, which may be compressed with gzip, or a directory.
    /// Blocks.
    ///
    /// # Errors
    /// Fails if the archive does not hold exactly one image, is incomplete, or is for another platform.
    pub fn from_archive(path: &Path, architecture: &str) -> Result<Self, Error> {
        let files = Files::open(path)?;
        let (config, layers) = archive::read(&files, path, architecture)?;
        Self { config, layers, source: Source::Archive { _files: files } }.check_platform(architecture)
    }

    /// Asks a registry for an image; its layers are fetched when they are opened.
    ///
    /// # Errors
    /// Fails if the image does not exist, is for another platform, or the registry denies access.
    pub async fn from_registry(reference: &Reference, login: Option<Login>, architecture: &str) -> Result<Self, Error> {
        Self::from_registry_through(&Egress::default(), reference, login, architecture).await
    }

    /// Like [`Self::from_registry`], with a proxy or further certificate authorities.
    ///
    /// # Errors
    /// The same.
    pub async fn from_registry_through(
        egress: &Egress,
        reference: &Reference,
        login: Option<Login>,
        architecture: &str,
    ) -> Result<Self, Error> {
        let registry = Arc::new(Registry::new(reference.clone(), login, egress));
        let (config, layers) = registry.image(architecture).await?;
        let locations = layers.into_iter().map(|layer| (layer.size, LayerLocation::Blob(layer.digest))).collect();
        let layers = Layer::of(&config, locations)?;
        Self { config, layers, source: Source::Registry(registry) }.check_platform(architecture)
    }

    /// Checks the platform in the configuration, because an index need not name one.
    fn check_platform(self, architecture: &str) -> Result<Self, Error> {
        let Config { architecture: own, os, .. } = &self.config;
        let fits = |own: &str, expected| own.is_empty() || own == expected;
        if fits(own, architecture) && fits(os, "linux") {
            return Ok(self);
        }
        Err(Error::Platform { expected: format!("linux/{architecture}"), found: vec![format!("{os}/{own}")] })
    }

    /// Opens one of the image's layers.
    ///
    /// # Errors
    /// Fails if the file cannot be opened or the registry request fails.
    pub async fn open(&self, layer: &Layer) -> Result<Content, Error> {
        match (&layer.location, &self.source) {
            (LayerLocation::Blob(digest), Source::Registry(registry)) => registry.open(*digest).await,
            (LayerLocation::Blob(digest), Source::Archive { .. }) => {
                Err(Error::InvalidImage(format!("{digest} is not a layer of this image")))
            }
            (LayerLocation::File { path, offset }, _) => {
                let io = |err| Error::Read { path: path.clone(), err };
                let mut file = tokio::fs::File::open(path).await.map_err(io)?;
                file.seek(SeekFrom::Start(*offset)).await.map_err(io)?;
                Ok(ReaderStream::with_capacity(file.take(layer.size), CHUNK).boxed())
            }
        }
    }
}
