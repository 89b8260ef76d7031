//! Artifacts.

mod manifest;
mod unused;

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::{Caller, Permission};
use flynn_core::{ApiState, artifacts};
use flynn_endpoints::{Endpoints, Input};
use flynn_store as store;
use flynn_store::{ArtifactUuid, NewEvent, Result, invalid};
use flynn_types::access::Action;
use flynn_types::controller::EventType;
use flynn_types::image::Artifact;
use uuid::Uuid;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/artifacts", Permission::Cluster, "All artifacts, newest first", list)
        .post("/artifacts", Permission::AnyCaller, "Create an artifact; its manifest is fetched and verified", create)
        .request::<Artifact>()
        .get("/upload-permission", Permission::AnyCaller, "Succeeds if the caller may upload images", check_upload)
        .get("/artifacts/{id}", Permission::AnyCaller, "An artifact", read)
        .delete(
            "/apps/{app}/build-images",
            Permission::App(Action::Deploy),
            "Delete an app's build artifacts",
            unused::delete_build_artifacts,
        )
        .parameter::<String>("except", "The id of an artifact to keep")
}

async fn list(State(api): State<ApiState>) -> Result<Json<Vec<Artifact>>> {
    Ok(Json(store::artifact::list(&mut *api.sql().await?).await?))
}

async fn read(State(api): State<ApiState>, caller: Caller, Path(id): Path<String>) -> Result<Json<Artifact>> {
    Ok(Json(artifacts::read(&mut *api.sql().await?, &caller, ArtifactUuid::parse(&id)?).await?))
}

async fn check_upload(State(api): State<ApiState>, caller: Caller) -> Result<()> {
    caller.require_on_some_app(&mut *api.sql().await?, Action::Deploy).await
}

async fn create(
    State(api): State<ApiState>,
    caller: Caller,
    Input(mut artifact): Input<Artifact>,
) -> Result<Json<Artifact>> {
    if !caller.is_admin() {
        caller.require_on_some_app(&mut *api.sql().await?, Action::Deploy).await?;
        artifacts::confine(&mut artifact)?;
    }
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
    if !caller.is_admin() {
        store::artifact::record_upload(change.sql(), ArtifactUuid::parse(&created.id)?, &caller.name).await?;
    }
    change.emit(NewEvent::new(EventType::Artifact, &created.id, &created));
    change.commit().await?;
    Ok(Json(created))
}
