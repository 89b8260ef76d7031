//! `flynn-system worker`.

use flynn_controller_client::Client;
use flynn_worker::{Config, Discovery, SLOTS, serve};

use crate::component::{self, Component, first_key, var};
use crate::controller_key;

/// Port of the status without `PORT`.
const DEFAULT_PORT: u16 = 3000;
/// Where the controller is found without `CONTROLLER_URL`.
const CONTROLLER: &str = "http://controller.discoverd";

/// The default of `BLOBSTORE_URL`.
const BLOBSTORE: &str = "http://blobstore.discoverd";

/// Runs jobs from the controller's queue until shutdown.
pub(crate) fn run() -> anyhow::Result<()> {
    component::run("worker", start)
}

async fn start(component: Component) -> anyhow::Result<()> {
    let database = flynn_database::options_from_vars(&var)?;
    let http = flynn_http::Client::new(&var("CONTROLLER_URL").unwrap_or_else(|| CONTROLLER.to_owned()));
    let controller = Client::authorized(controller_key::authenticate(http, "worker", "AUTH_KEY")?);
    let blobstore = var("BLOBSTORE_URL").unwrap_or_else(|| BLOBSTORE.to_owned());
    let blobstore_key = var("BLOBSTORE_KEY").as_deref().and_then(first_key).map(Into::into);
    let version = crate::version().to_owned();
    // In a cluster, the catalogue hides the controller's own password from this process.
    let asks_for_login = std::env::var_os("PGPASSWORD").is_some_and(|password| password.is_empty());
    let config = Config { controller, asks_for_login, blobstore, blobstore_key, slots: SLOTS, version };
    let listener = component.listen(DEFAULT_PORT).await?;
    let discovery = match component.discovery()? {
        Some(client) => {
            flynn_app_log::forward(client.clone());
            let instance = component.instance("http", listener.local_addr()?.port())?;
            Some(Discovery { client, instance })
        }
        None => None,
    };
    Ok(serve(config, database, listener, discovery, component.shutdown).await?)
}
