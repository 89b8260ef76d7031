//! Snapshots of volumes, and the deletion of both. Only the hosts keep records of snapshots.

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_core::hosts::{self, host_error};
use flynn_core::volumes::{event, find, managed};
use flynn_core::{ApiState, limits};
use flynn_endpoints::Endpoints;
use flynn_host_client::Client as HostClient;
use flynn_http::ClientError;
use flynn_store as store;
use flynn_store::{HasUuid, Result, invalid};
use flynn_types::access::Action;
use flynn_types::controller::{App, DETACHED, Volume, VolumeSnapshot, volume_meta};
use flynn_types::error::ApiError;
use flynn_types::host::{PullCoordinate, VolumeInfo};
use flynn_types::roster::SNAPSHOT_OF;
use uuid::Uuid;

/// For each volume. Snapshots do not count towards its size.
const MAX_SNAPSHOTS: usize = 20;

type Reference = Path<(String, String)>;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get(
            "/apps/{app}/snapshots",
            Permission::App(Action::Read),
            "Snapshots of an app's volumes, oldest first",
            list,
        )
        .post("/apps/{app}/volumes/{id}/snapshots", Permission::App(Action::Deploy), "Take a snapshot", create)
        .post(
            "/apps/{app}/snapshots/{id}/copy",
            Permission::App(Action::Deploy),
            "Create a detached volume from a snapshot",
            copy,
        )
        .delete(
            "/apps/{app}/volumes/{id}",
            Permission::App(Action::Delete),
            "Delete a snapshot, or a volume with its snapshots",
            delete,
        )
}

/// An app's volumes, and their snapshots on the hosts that are up.
struct Storage {
    app: App,
    volumes: Vec<Volume>,
    snapshots: Vec<VolumeSnapshot>,
}

impl Storage {
    async fn of(api: &ApiState, app: App) -> Result<Self> {
        let mut sql = api.sql().await?;

        let volumes = managed(&mut sql, &app).await?;
        drop(sql);

        let mut snapshots = Vec::new();
        let hosts = if volumes.is_empty() { Vec::new() } else { hosts::all(api).await? };
        for host in hosts.iter().filter(|host| volumes.iter().any(|volume| volume.host_id == host.id)) {
            for info in host.client.volumes().await.map_err(host_error)? {
                let source = volumes.iter().find(|volume| info.meta.get(SNAPSHOT_OF) == Some(&volume.id));
                snapshots.extend(source.map(|source| snapshot(source, info)));
            }
        }
        snapshots.sort_by_key(|snapshot| snapshot.created_at);
        Ok(Self { app, volumes, snapshots })
    }
}

fn snapshot(source: &Volume, info: VolumeInfo) -> VolumeSnapshot {
    VolumeSnapshot {
        id: info.id,
        volume_id: source.id.clone(),
        host_id: source.host_id.clone(),
        created_at: info.created_at,
    }
}

async fn list(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<Json<Vec<VolumeSnapshot>>> {
    Ok(Json(Storage::of(&api, app).await?.snapshots))
}

async fn create(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, id)): Reference,
) -> Result<Json<VolumeSnapshot>> {
    let storage = Storage::of(&api, app).await?;
    let volume = find(&storage.volumes, &id)?;
    if storage.snapshots.iter().filter(|snapshot| snapshot.volume_id == id).count() >= MAX_SNAPSHOTS {
        return Err(invalid("", format!("a volume may have {MAX_SNAPSHOTS} snapshots: delete one first")));
    }
    let host = hosts::find(&api, &volume.host_id).await?;
    Ok(Json(snapshot(volume, host.client.snapshot_volume(&id).await.map_err(host_error)?)))
}

async fn copy(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    Path((_, id)): Reference,
) -> Result<Json<Volume>> {
    let Storage { app, volumes, snapshots } = Storage::of(&api, app).await?;
    let snapshot = snapshots.into_iter().find(|snapshot| snapshot.id == id);
    let snapshot = snapshot.ok_or_else(|| ApiError::object_not_found(format!("the app has no snapshot {id}")))?;
    let source = find(&volumes, &snapshot.volume_id)?;

    let source_host = hosts::find(&api, &source.host_id).await?.client;
    let mut info =
        VolumeInfo { id: Uuid::new_v4().to_string(), ..source_host.volume(&source.id).await.map_err(host_error)? };
    info.meta.insert(volume_meta::NUMBER.to_owned(), DETACHED.to_string());
    for (_, mount) in store::volume_mount::of_apps(&mut *api.sql().await?, &[app.uuid()?]).await? {
        if mount.job_type == source.job_type && mount.path == source.path {
            info.meta.remove(volume_meta::SIZE);
            info.meta
                .extend((mount.size_bytes > 0).then(|| (volume_meta::SIZE.to_owned(), mount.size_bytes.to_string())));
        }
    }

    if caller.is_bound_by_teams() {
        let size = info.meta.get(volume_meta::SIZE).and_then(|size| size.parse().ok()).unwrap_or_default();
        limits::check_disk_room(&mut *api.sql().await?, &app, size).await?;
    }

    // A drain may have moved the job since the snapshot was taken.
    let in_use = volumes.iter().filter(|volume| volume.job_type == source.job_type && volume.owner().is_some());
    let successor = in_use.min_by_key(|volume| (volume.number() != source.number(), volume.number()));
    let host = hosts::find(&api, &successor.unwrap_or(source).host_id).await?;
    let record = Volume { host_id: host.id, job_id: None, meta: info.meta.clone(), ..source.clone() };

    let task_api = api.clone();
    let copied = async move {
        let from = PullCoordinate { host_id: snapshot.host_id, snapshot_id: snapshot.id };
        create_from(&host.client, &info, &from).await.map_err(host_error)?;
        let mut change = task_api.change().await?;
        let stored = store::volume::upsert(change.sql(), store::parse_uuid(&info.id)?, &record).await?;
        change.emit(event(&stored));
        change.commit().await?;
        Ok(Json(stored))
    };
    api.run_to_completion(copied).await
}

async fn create_from(host: &HostClient, info: &VolumeInfo, from: &PullCoordinate) -> Result<(), ClientError> {
    host.create_volume("default", Some(info)).await?;
    match host.pull_snapshot(&info.id, from).await {
        Ok(received) => host.destroy_volume(&received.id).await,
        Err(err) => host.destroy_volume(&info.id).await.and(Err(err)),
    }
}

async fn delete(State(api): State<ApiState>, Authorized(app): Authorized, Path((_, id)): Reference) -> Result<()> {
    let storage = Storage::of(&api, app).await?;
    if let Some(snapshot) = storage.snapshots.iter().find(|snapshot| snapshot.id == id) {
        return hosts::find(&api, &snapshot.host_id).await?.client.destroy_volume(&id).await.map_err(host_error);
    }

    // The host would refuse this too, but only after the snapshots are gone.
    let host = hosts::find(&api, &find(&storage.volumes, &id)?.host_id).await?.client;
    let jobs = host.jobs(true).await.map_err(host_error)?;
    if let Some(user) = jobs.values().find(|it| it.job.config.volumes.iter().any(|binding| binding.volume == id)) {
        return Err(ApiError::conflict(format!("job {} uses volume {id}: scale it down first", user.job.id)).into());
    }
    for snapshot in storage.snapshots.iter().filter(|snapshot| snapshot.volume_id == id) {
        host.destroy_volume(&snapshot.id).await.map_err(host_error)?;
    }
    host.destroy_volume(&id).await.map_err(host_error)
}
