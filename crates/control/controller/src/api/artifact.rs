//! Artifacts.

mod manifest;
mod unused;

use axum::Json;
use axum::extract::{Path, State};
use flynn_types::controller::EventType;
use flynn_types::image::Artifact;
use uuid::Uuid;

use crate::api::endpoints::Endpoints;
use crate::database::NewEvent;
use crate::error::{Result, invalid};
use crate::input::Input;
use crate::state::ApiState;
use crate::store::{self, ArtifactUuid};

pub(super) use unused::unused_files;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/artifacts", "All artifacts, newest first", list)
        .post("/artifacts", "Create an artifact; its manifest is fetched and verified", create)
        .request::<Artifact>()
        .get("/artifacts/{id}", "An artifact", read)
        .delete("/apps/{app}/build-images", "Delete an app's build artifacts", unused::delete_build_artifacts)
}

async fn list(State(api): State<ApiState>) -> Result<Json<Vec<Artifact>>> {
    Ok(Json(store::artifact::list(&mut *api.sql().await?).await?))
}

async fn read(State(api): State<ApiState>, Path(id): Path<String>) -> Result<Json<Artifact>> {
    Ok(Json(store::artifact::get(&mut *api.sql().await?, ArtifactUuid::parse(&id)?).await?))
}

async fn create(State(api): State<ApiState>, Input(mut artifact): Input<Artifact>) -> Result<Json<Artifact>> {
    if artifact.size < 0 {
        return Err(invalid("size", "must be greater than zero"));
    }
    // Outside the transaction, because a download can be slow.
    if artifact.kind == "flynn" && artifact.manifest.is_none() {
        if artifact.size == 0 {
            return Err(invalid("size", "must be greater than zero"));
        }
        let downloaded = manifest::download(&artifact).await;
        artifact.manifest = Some(
            downloaded
                .map_err(|err| invalid("manifest", format!("failed to download from {}: {err}", artifact.uri)))?,
        );
    }
    let id = if artifact.id.is_empty() {
        ArtifactUuid(Uuid::new_v4())
    } else {
        artifact.id.parse().map_err(|_| invalid("id", "must be a UUID"))?
    };
    let mut change = api.change().await?;
    let created = store::artifact::insert(change.sql(), &artifact, id).await?;
    change.emit(NewEvent::new(EventType::Artifact, &created.id, &created));
    change.commit().await?;
    Ok(Json(created))
}
