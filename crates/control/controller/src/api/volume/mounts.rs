//! The paths at which an app has volumes, and their sizes.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, Query, State};
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_core::hosts::{self, host_error};
use flynn_core::limits::LimitCheck;
use flynn_core::{ApiState, audit, volumes};
use flynn_endpoints::{Endpoints, Input};
use flynn_http::ClientError;
use flynn_store as store;
use flynn_store::{HasUuid, Result, invalid};
use flynn_types::access::Action;
use flynn_types::controller::{VolumeMount, volume_meta};
use flynn_types::error::ApiError;
use flynn_types::team::TeamLimit;

/// A file system with a journal needs this much, and ext4 holds no larger file.
const SIZES: std::ops::RangeInclusive<i64> = (16 << 20)..=(15 << 40);

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get(
            "/apps/{app}/volume-mounts",
            Permission::App(Action::Read),
            "Paths at which an app has volumes in every release",
            list,
        )
        .put(
            "/apps/{app}/volume-mounts",
            Permission::App(Action::Deploy),
            "Add such a path, or resize its volumes",
            put,
        )
        .request::<VolumeMount>()
        .delete(
            "/apps/{app}/volume-mounts/{type}",
            Permission::App(Action::Deploy),
            "Remove such a path; the volumes stay",
            delete,
        )
        .parameter::<String>("path", "The path to remove")
}

async fn list(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<Json<Vec<VolumeMount>>> {
    let mut sql = api.sql().await?;
    let mounts = store::volume_mount::of_apps(&mut sql, &[app.uuid()?]).await?;
    Ok(Json(mounts.into_iter().map(|(_, mount)| mount).collect()))
}

async fn put(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    Input(mount): Input<VolumeMount>,
) -> Result<()> {
    check(&mount)?;
    let mut sql = api.sql().await?;
    let mut volumes = volumes::managed(&mut sql, &app).await?;
    let release = store::release::current_of(&mut sql, &app).await?.unwrap_or_default();
    if release.processes.get(&mount.job_type).is_some_and(|process| process.omni) {
        return Err(invalid("job_type", "is an omni type, whose volumes are a part of its release"));
    }

    let mounts = store::volume_mount::of_apps(&mut sql, &[app.uuid()?]).await?;
    let earlier =
        mounts.into_iter().map(|(_, it)| it).find(|it| it.job_type == mount.job_type && it.path == mount.path);

    drop(sql);

    // The size is stored even if a volume cannot take it, because restoring a snapshot is the way to such a size.
    let mut change = api.change().await?;
    let limits = LimitCheck::of_app(change.sql(), &caller, &app, &[TeamLimit::Disk]).await?;
    store::volume_mount::upsert(change.sql(), app.uuid()?, &mount).await?;
    limits.finish(change.sql()).await?;
    audit::describe(format!("Give {} a volume at {}", mount.job_type, mount.path));
    change.commit().await?;

    volumes.retain(|volume| volume.job_type == mount.job_type && volume.path == mount.path && volume.owner().is_some());
    for volume in volumes.iter().filter(|_| mount.size_bytes > 0) {
        let host = hosts::find(&api, &volume.host_id).await?.client;
        if host.volume(&volume.id).await.map_err(host_error)?.meta.get(volume_meta::SIZE)
            == Some(&mount.size_bytes.to_string())
        {
            continue;
        }
        match host.resize_volume(&volume.id, mount.size_bytes).await {
            Ok(()) => {}
            // The files do not fit, so a copy of them would not fit either.
            Err(err @ ClientError::Status { status: 400, .. }) => {
                let mut sql = api.sql().await?;
                match &earlier {
                    Some(earlier) => store::volume_mount::upsert(&mut sql, app.uuid()?, earlier).await?,
                    None => store::volume_mount::delete(&mut sql, app.uuid()?, &mount.job_type, &mount.path).await?,
                }
                return Err(host_error(err));
            }
            Err(err) => {
                let advice =
                    format!("Only new volumes get this size: take a snapshot of {}, and restore it", volume.id);
                return Err(ApiError::conflict(format!("{err}. {advice}")).into());
            }
        }
    }
    Ok(())
}

fn check(mount: &VolumeMount) -> Result<()> {
    if mount.job_type.is_empty() {
        return Err(invalid("job_type", "must name a process type"));
    }
    let is_plain = |rest: &str| rest.split('/').all(|part| !["", ".", ".."].contains(&part));
    if !mount.path.strip_prefix('/').is_some_and(is_plain) {
        return Err(invalid("path", format!("must be an absolute path such as /data, not {:?}", mount.path)));
    }
    if mount.size_bytes != 0 && !SIZES.contains(&mount.size_bytes) {
        return Err(invalid("", "the size of a volume must be between 16MB and 15TB"));
    }
    Ok(())
}

async fn delete(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, job_type)): Path<(String, String)>,
    Query(parameters): Query<BTreeMap<String, String>>,
) -> Result<()> {
    let path = parameters.get("path").ok_or_else(|| invalid("path", "must be given"))?;
    audit::describe(format!("Remove the volume of {job_type} at {path}"));
    let mut sql = api.sql().await?;
    store::volume_mount::delete(&mut sql, app.uuid()?, &job_type, path).await
}
