//! Offers the layers of this host's releases to its jobs.

use std::io;
use std::path::PathBuf;

use async_trait::async_trait;
use flynn_host::LayerFetcher;
use flynn_types::host::Mountspec;
use flynn_update::LayerDownloads;
use flynn_volume::{LayerBody, LayerSource};

pub(super) struct ReleaseLayers {
    pub(super) downloads: LayerDownloads,
    /// Opens all other layers.
    pub(super) fetcher: LayerFetcher,
}

#[async_trait]
impl LayerSource for ReleaseLayers {
    async fn open(&self, url: &str, offset: u64) -> io::Result<LayerBody> {
        self.fetcher.open(url, offset).await
    }

    async fn open_on_other_host(&self, id: &str, offset: u64) -> Option<LayerBody> {
        self.fetcher.open_on_other_host(id, offset).await
    }

    async fn release_file(&self, layer: &Mountspec) -> io::Result<Option<PathBuf>> {
        let image = layer.meta.get("flynn.component").map_or("of a release", String::as_str);
        let failed = |reason| io::Error::other(format!("cannot download the image {image}: {reason}"));
        self.downloads.file(&layer.id).await.map_err(failed)
    }
}
