//! Released items of `flynn_types::build`.

use flynn_types::build::{BUILD_URL, BuildKind, BuildOrder, BuildResult, FOLDER, NewLayer, PastBuild};
use flynn_types::image::{ImageEntrypoint, ImageLayer};
use flynn_types::time::GoTime;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt::Debug;

const _: &str = BUILD_URL;

const _: &str = FOLDER;

fields!(NewLayer:
    length: u64, folder: String
);
fn new_layer_query(this: &NewLayer) -> String {
    NewLayer::query(this)
}
implements!(NewLayer: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(BuildOrder:
    app_id: String, app_name: String, source_version: String, stack: String, buildpack_url: String,
    env: BTreeMap<String, String>, ssh_client_key: String, ssh_client_hosts: String, layers: Vec<ImageLayer>
);
implements!(BuildOrder: Send + Sync + Clone + Default + PartialEq + Serialize + DeserializeOwned + Debug);

fields!(BuildResult:
    kind: BuildKind, process_types: BTreeMap<String, String>, layers: Vec<ImageLayer>, entrypoint: ImageEntrypoint,
    ports: Vec<u16>
);
implements!(BuildResult: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fn build_kind_variants(this: BuildKind) {
    match this {
        BuildKind::Slug | BuildKind::Container => {}
    }
}
implements!(BuildKind: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(PastBuild:
    id: String, revision: String, deployed: bool, ended_at: GoTime
);
implements!(PastBuild: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);
