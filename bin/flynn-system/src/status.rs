//! `flynn-system status`.

use anyhow::Context as _;
use flynn_status::{Config, serve};

use crate::component::{self, Component, var};

/// Port without `PORT`.
const DEFAULT_PORT: u16 = 3000;

/// Runs the status service until shutdown.
pub(crate) fn run() -> anyhow::Result<()> {
    component::run("status", start)
}

async fn start(component: Component) -> anyhow::Result<()> {
    let discoverd = component.discovery()?.context("DISCOVERD is not set: it must list the discoverd servers")?;
    let mut config = Config::new(discoverd, var("AUTH_KEY"));
    config.version = crate::version().to_owned();
    let listener = component.listen(DEFAULT_PORT).await?;
    Ok(serve(config, listener, component.shutdown).await?)
}
