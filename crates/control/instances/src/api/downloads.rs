//! The endpoint through which clients follow the download of an engine or a language.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use flynn_core::{ApiState, audit, resources};
use flynn_endpoints::Input;
use flynn_store as store;
use flynn_store::{Result, invalid};
use flynn_types::parts::{Download, NewDownload, Parts};

use crate::downloads::{advance, layers_of};
use crate::server::image_of;

pub(super) async fn start(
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

    advance(&api, &layers, Duration::from_millis(request.waited_ms))
        .await?
        .map(Json)
        .map_err(|reason| invalid("", reason))
}
