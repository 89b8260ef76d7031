//! A minimal image for tests.

use flynn_oci::{Digest, Image};
use futures_util::TryStreamExt as _;
use serde_json::{Value, json};

/// An image with two layers. They are not tar files, because these tests never unpack them.
pub(crate) struct TestImage {
    pub(crate) config: Vec<u8>,
    pub(crate) layers: [Vec<u8>; 2],
}

impl TestImage {
    pub(crate) fn new() -> Self {
        let layers = [b"below".repeat(10), b"above".repeat(100_000)];
        let ids = layers.each_ref().map(|layer| Digest::of(layer));
        let config = json!({"architecture": "amd64", "os": "linux", "config": {"Cmd": ["run"], "Env": ["A=1"]},
            "rootfs": {"type": "layers", "diff_ids": ids}});
        Self { config: config.to_string().into(), layers }
    }

    /// The manifest in OCI's form.
    pub(crate) fn manifest(&self) -> Value {
        let descriptor = |kind: &str, bytes: &[u8]| {
            json!({"mediaType": format!("application/vnd.oci.image.{kind}"),
                "digest": Digest::of(bytes), "size": bytes.len()})
        };
        json!({"schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": descriptor("config.v1+json", &self.config),
            "layers": self.layers.each_ref().map(|layer| descriptor("layer.v1.tar", layer))})
    }

    /// Checks that an image is this one, to the last byte.
    pub(crate) async fn assert_matches(&self, image: &Image) {
        assert_eq!(
            (&image.config.config.cmd[..], &image.config.config.env[..]),
            (&["run".into()][..], &["A=1".into()][..])
        );
        assert_eq!(image.layers.len(), 2);
        for (layer, bytes) in image.layers.iter().zip(&self.layers) {
            assert_eq!((layer.id, layer.size), (Digest::of(bytes), bytes.len() as u64));
            let content: Vec<_> = image.open(layer).await.unwrap().try_collect().await.unwrap();
            assert_eq!(content.concat(), *bytes);
        }
    }
}
