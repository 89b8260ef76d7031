//! `flynn-system docker-receive`.

use flynn_blobstore_client::{Blobstore, DISCOVERED};
use flynn_docker_receive::{Config, serve};

use crate::component::{self, Component, var};

/// Port without `PORT`.
const DEFAULT_PORT: u16 = 3000;
/// Where the controller is found without `CONTROLLER_URL`.
const CONTROLLER: &str = "http://controller.discoverd";

/// Receives images until shutdown.
pub(crate) fn run() -> anyhow::Result<()> {
    component::run("docker-receive", start)
}

async fn start(component: Component) -> anyhow::Result<()> {
    let url = |name: &str, usual: &str| var(name).unwrap_or_else(|| usual.to_owned());
    let config = Config {
        blobstore: Blobstore::new(&url("BLOBSTORE_URL", DISCOVERED), var("BLOBSTORE_KEY").as_deref()),
        controller: url("CONTROLLER_URL", CONTROLLER),
        max_layer_bytes: component::size("MAX_LAYER_SIZE", flynn_docker_receive::MAX_LAYER_SIZE)?,
        work_dir: std::env::temp_dir(),
        version: crate::version().to_owned(),
    };
    Ok(serve(config, component.listen(DEFAULT_PORT).await?, component.shutdown).await?)
}
