//! Has all hosts download an engine or a language before its first use.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use flynn_core::{ApiState, audit, hosts, resources};
use flynn_endpoints::Input;
use flynn_store as store;
use flynn_store::{ArtifactUuid, Result, invalid};
use flynn_types::engine::Engine;
use flynn_types::parts::{self, Download, NewDownload, Parts};
use sqlx::PgConnection;

use crate::server::image_of;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) async fn start(
    State(api): State<ApiState>,
    Input(mut request): Input<NewDownload>,
) -> Result<Json<Download>> {
    // Clients ask several times a second. The build or the resource that follows has an entry of its own.
    audit::with(|draft| draft.is_due = false);

    let mut sql = api.sql().await?;
    if !request.provider.is_empty() {
        let provider = store::resource::get_provider(&mut sql, &request.provider).await?;
        if let Some(engine) = resources::engine_of(&provider) {
            request.artifacts.extend(image_of(&mut sql, engine).await?);
        }
    }

    let layers = layers_of(&mut sql, &request.artifacts, request.parts.map(Parts::from_iter)).await?;
    drop(sql);
    advance(&api, &layers).await?.map(Json).map_err(|reason| invalid("", reason))
}

/// Waits until all hosts have the engine's image.
pub(crate) async fn wait_for_engine(api: &ApiState, engine: &Engine) -> Result<()> {
    let mut sql = api.sql().await?;
    let image = Vec::from_iter(image_of(&mut sql, engine).await?);
    let layers = layers_of(&mut sql, &image, None).await?;
    drop(sql);

    let failed = |reason| invalid("", format!("cannot download the engine of {}: {reason}", engine.provider));
    while !advance(api, &layers).await?.map_err(failed)?.is_finished() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn layers_of(sql: &mut PgConnection, artifacts: &[String], chosen: Option<Parts>) -> Result<Vec<String>> {
    let mut layers = Vec::new();
    for id in artifacts {
        let image = store::artifact::get(sql, ArtifactUuid::parse(id)?).await?;
        layers.extend(parts::mountspecs(&image, chosen.as_ref()).into_iter().map(|layer| layer.id));
    }
    Ok(layers)
}

/// The inner error is a host's reason why it cannot get the layers.
async fn advance(api: &ApiState, layers: &[String]) -> Result<Result<Download, String>> {
    if layers.is_empty() {
        return Ok(Ok(Download::default()));
    }

    let mut hosts = hosts::all(api).await?;
    hosts.sort_by(|a, b| a.id.cmp(&b.id));
    Ok(flynn_host_client::download_on_all(hosts.iter().map(|host| &host.client), layers).await)
}
