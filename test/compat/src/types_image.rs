//! Released items of `flynn_types::image`.

use flynn_types::host::Mountspec;
use flynn_types::image::artifact_meta::BUILDS_OF;
use flynn_types::image::{
    Artifact, DEFAULT_ENTRYPOINT, ImageEntrypoint, ImageLayer, ImageManifest, ImagePlatform, ImageRootfs, LAYER_TYPE,
    MANIFEST_TYPE, canonical_json,
};
use flynn_types::time::GoTime;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt::Debug;

const _: &str = BUILDS_OF;

const _: &str = MANIFEST_TYPE;

const _: &str = LAYER_TYPE;

const _: &str = DEFAULT_ENTRYPOINT;

fields!(Artifact:
    id: String, kind: String, uri: String, meta: BTreeMap<String, String>, manifest: Option<ImageManifest>,
    hashes: BTreeMap<String, String>, size: i64, layer_url_template: String, created_at: Option<GoTime>
);
fn artifact_mountspecs(this: &Artifact) -> Vec<Mountspec> {
    Artifact::mountspecs(this)
}
implements!(Artifact: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(ImageManifest:
    kind: String, meta: BTreeMap<String, String>, entrypoints: BTreeMap<String, ImageEntrypoint>,
    rootfs: Vec<ImageRootfs>
);
fn image_manifest_id(this: &ImageManifest) -> String {
    ImageManifest::id(this)
}
fn image_manifest_canonical_json(this: &ImageManifest) -> Vec<u8> {
    ImageManifest::canonical_json(this)
}
fn image_manifest_entrypoint(this: &ImageManifest, name: &str) {
    let _: Option<&ImageEntrypoint> = ImageManifest::entrypoint(this, name);
}
implements!(ImageManifest: Send + Sync + Clone + Debug + PartialEq + Serialize + DeserializeOwned + Default);

fields!(ImageEntrypoint:
    env: BTreeMap<String, String>, working_dir: String, args: Vec<String>, linux_capabilities: Vec<String>,
    uid: Option<u32>, gid: Option<u32>
);
implements!(ImageEntrypoint: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(ImageRootfs:
    platform: Option<ImagePlatform>, layers: Vec<ImageLayer>
);
implements!(ImageRootfs: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(ImagePlatform:
    architecture: String, os: String
);
implements!(ImagePlatform: Send + Sync + Clone + Debug + PartialEq + Serialize + DeserializeOwned + Default);

fields!(ImageLayer:
    id: String, kind: String, length: i64, hashes: BTreeMap<String, String>, meta: BTreeMap<String, String>
);
implements!(ImageLayer: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fn call_canonical_json<T: Serialize>(value: &T) -> Vec<u8> {
    canonical_json(value)
}
