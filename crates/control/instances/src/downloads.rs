//! Has all hosts download an engine or a language before its first use.

use std::time::Duration;

use flynn_core::{ApiState, hosts};
use flynn_store as store;
use flynn_store::{ArtifactUuid, Result, invalid};
use flynn_types::engine::Engine;
use flynn_types::parts::{self, Download, Parts};
use sqlx::PgConnection;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until all hosts have the engine's image.
pub(crate) async fn wait_for_engine(api: &ApiState, engine: &Engine, image: String) -> Result<()> {
    let layers = layers_of(&mut *api.sql().await?, &[image], None).await?;

    let failed = |reason| invalid("", format!("cannot download the engine of {}: {reason}", engine.provider));
    let started_at = Instant::now();
    while !advance(api, &layers, started_at.elapsed()).await?.map_err(failed)?.is_finished() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

pub(crate) async fn layers_of(
    sql: &mut PgConnection,
    artifacts: &[String],
    chosen: Option<Parts>,
) -> Result<Vec<String>> {
    let mut images = Vec::new();
    for id in artifacts {
        images.push(store::artifact::get(sql, ArtifactUuid::parse(id)?).await?);
    }

    let chosen = chosen.or_else(|| parts::chosen_by(&images));
    Ok(images.iter().flat_map(|image| parts::mountspecs(image, chosen.as_ref())).map(|layer| layer.id).collect())
}

/// The inner error is a host's reason why it cannot get the layers.
pub(crate) async fn advance(api: &ApiState, layers: &[String], waited: Duration) -> Result<Result<Download, String>> {
    // A controller without discovery runs on its own, and has no hosts.
    if api.discoverd().is_none() {
        return Ok(Ok(Download::default()));
    }

    let mut hosts = hosts::all(api).await?;
    hosts.sort_by(|a, b| a.id.cmp(&b.id));
    Ok(flynn_host_client::download_on_all(hosts.iter().map(|host| &host.client), layers, waited).await)
}
