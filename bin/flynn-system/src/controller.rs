//! `flynn-system controller`.

use flynn_controller::{Config, Discovery, Mode, serve, vars};

use crate::component::{self, Component, var};

/// Port of the API without `PORT`.
const DEFAULT_PORT: u16 = 3000;

/// Runs the controller's API until shutdown.
pub(crate) fn run() -> anyhow::Result<()> {
    component::run("controller", start)
}

async fn start(component: Component) -> anyhow::Result<()> {
    let mut config = Config::from_vars(var)?;
    config.version = crate::version().to_owned();
    let database = flynn_database::options_from_vars(&var)?;
    let listener = component.listen(DEFAULT_PORT).await?;
    let mode = mode(&component, &config, listener.local_addr()?.port())?;
    Ok(serve(config, database, listener, mode, component.shutdown).await?)
}

fn mode(component: &Component, config: &Config, port: u16) -> anyhow::Result<Mode> {
    if var(vars::RESTORE_MODE).is_some_and(|value| value == "true") {
        return Ok(Mode::Restore);
    }
    let Some(client) = component.discovery()? else { return Ok(Mode::Standalone) };
    flynn_app_log::forward(client.clone());

    // The registration carries only the first API key, because clients expect a single one.
    let mut instance = component.instance("http", port)?;
    if let Some(key) = config.keys.first() {
        instance.meta.insert("AUTH_KEY".to_owned(), key.to_owned());
        instance.meta.insert(flynn_types::discoverd::COMPONENT_KEYS_META.to_owned(), "true".to_owned());
    }
    Ok(Mode::Cluster(Discovery { client, instance }))
}
