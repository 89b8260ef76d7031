//! Complete backups: as a stream, and those that the cluster stores.

use std::io;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use chrono::Utc;
use flynn_archive::parts;
use flynn_core::auth::{Authorized, Permission};
use flynn_core::{ApiState, formations};
use flynn_destination::Bucket;
use flynn_destination::streams::{self, Chunks};
use flynn_endpoints::{Endpoints, Input, QueryInput};
use flynn_store as store;
use flynn_store::{Error, HasUuid as _, Result, invalid};
use flynn_types::access::Action;
use flynn_types::backup::{
    AppBackup, BackupOptions, BackupOverview, BackupSettings, BackupState, Destination, StoredBackup, TimeRange,
};
use futures_util::{FutureExt as _, StreamExt as _};

use crate::archive::{self, Counts};
use crate::location::BackupLocation;
use crate::{archived_log, queries, schedule, source, system_apps, warnings};

const CHECK_TIMEOUT: Duration = Duration::from_secs(20);
/// Lets the reason of a failure reach the client before its connection is broken.
const FAILURE_DELAY: Duration = Duration::from_secs(2);

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/backups", Permission::Cluster, "The stored backups, with their settings and warnings", overview)
        .post("/backups", Permission::Cluster, "Store and prove a backup (asynchronous)", start)
        .query::<BackupOptions>()
        .get("/backups/{id}/archive", Permission::Cluster, "Download a stored backup, or the latest good one", download)
        .get("/backup-archive", Permission::Cluster, "Make a backup with volumes and network rules", stream)
        .query::<BackupOptions>()
        .put("/backup-settings", Permission::Cluster, "Change the settings of backups", configure)
        .request::<BackupSettings>()
        .delete("/held-formations", Permission::Cluster, "Start the apps of a restored cluster", start_held_formations)
        .get("/apps/{app}/backups", Permission::App(Action::Read), "The backups of an app, newest first", list_of_app)
        .get(
            "/apps/{app}/resources/{id}/restorable-times",
            Permission::App(Action::Read),
            "The times to which a database can be restored",
            restorable_times,
        )
}

async fn overview(State(api): State<ApiState>) -> Result<Json<BackupOverview>> {
    let sql = &mut *api.sql().await?;
    let plan = queries::plan(sql).await?;
    let backups: Vec<_> = queries::list(sql).await?.into_iter().map(|record| record.backup).collect();
    let warnings = warnings::warnings(sql, &plan, &backups).await?;
    let next_at = schedule::next_time(&plan.settings, plan.scheduled_after)?.map(Into::into);

    let destination = plan.settings.destination.map(|it| Destination { url: it.url, ..Destination::default() });
    Ok(Json(BackupOverview { settings: BackupSettings { destination, ..plan.settings }, next_at, backups, warnings }))
}

async fn start(
    State(api): State<ApiState>,
    QueryInput(options): QueryInput<BackupOptions>,
) -> Result<Json<StoredBackup>> {
    let mut change = api.change().await?;
    let record = queries::request(change.sql(), options).await?;
    change.commit().await?;
    api.wakeups.backups.wake();
    Ok(Json(record.backup))
}

fn tar_response(archive: Chunks) -> Response {
    ([(header::CONTENT_TYPE, "application/tar")], Body::from_stream(archive)).into_response()
}

async fn download(State(api): State<ApiState>, Path(reference): Path<String>) -> Result<Response> {
    let (id, place) = source::find(&api, &reference).await?;
    Ok(tar_response(place.read(&api, &id).await?))
}

async fn stream(State(api): State<ApiState>, QueryInput(options): QueryInput<BackupOptions>) -> Result<Response> {
    system_apps::describe(&api).await?;
    let (archive, _) = archive::stream(&api, options, Counts::Omitted);
    Ok(tar_response(archive.flat_map(|entry| entry.map_or_else(announce_failure, streams::from_bytes)).boxed()))
}

fn announce_failure(err: io::Error) -> Chunks {
    let entry = parts::entry("failed", parts::FAILURE, err.to_string().as_bytes()).unwrap_or_default();
    streams::from_bytes(entry).chain(tokio::time::sleep(FAILURE_DELAY).map(|()| Err(err)).into_stream()).boxed()
}

async fn configure(State(api): State<ApiState>, Input(mut settings): Input<BackupSettings>) -> Result<()> {
    schedule::next_time(&settings, Utc::now())?;
    let old = queries::plan(&mut *api.sql().await?).await?.settings.destination;
    if let Some(new) = &mut settings.destination {
        match &old {
            Some(old) if *new == (Destination { url: old.url.clone(), ..Destination::default() }) => {
                new.clone_from(old)
            }
            _ => check(new).await.map_err(|err| invalid("", err.to_string()))?,
        }
    }

    let mut change = api.change().await?;
    queries::set_settings(change.sql(), &settings).await?;
    let new = settings.destination.as_ref();
    if old.as_ref().map(|it| (&it.url, &it.key)) != new.map(|it| (&it.url, &it.key)) {
        archived_log::forget_all(change.sql()).await?;
    }

    // The former credentials may be about to end.
    for record in queries::list(change.sql()).await? {
        if let (Some(BackupLocation::Bucket(former)), Some(new)) = (record.place, new)
            && former.url == new.url
        {
            let place = BackupLocation::Bucket(Destination { env: new.env.clone(), ..former });
            queries::set_place(change.sql(), &record.backup.id, Some(&place)).await?;
        }
    }
    change.commit().await?;
    api.wakeups.backups.wake();
    Ok(())
}

async fn check(destination: &Destination) -> io::Result<()> {
    let bucket = Bucket::open(destination)?;
    tokio::time::timeout(CHECK_TIMEOUT, bucket.check())
        .await
        .map_err(|_| io::Error::other("the destination does not answer"))?
}

async fn start_held_formations(State(api): State<ApiState>) -> Result<()> {
    loop {
        let mut change = api.change().await?;
        let Some((app, release, processes)) = queries::take_held_formation(change.sql()).await? else {
            return Ok(());
        };
        let app = store::access::get(change.sql(), app).await?.app;
        let release = store::release::get_including_deleted(change.sql(), release).await?;
        formations::put_back(&mut change, &app, &release, processes.0, None).await?;
        change.commit().await?;
    }
}

async fn list_of_app(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<Json<Vec<AppBackup>>> {
    let sql = &mut *api.sql().await?;
    let own = store::resource::of_app(sql, app.uuid()?).await?;

    let mut backups = Vec::new();
    for record in queries::list(sql).await? {
        let StoredBackup { id, state, created_at, .. } = record.backup;
        if matches!(state, BackupState::Good | BackupState::Unproven) {
            let contents = queries::contents(sql, &id).await?;
            let resources = contents
                .databases
                .into_iter()
                .map(|it| it.resource)
                .filter(|id| own.iter().any(|it| it.id == *id))
                .collect();
            let volumes = contents.volumes.into_iter().filter(|volume| volume.app_id == app.id).collect();
            backups.push(AppBackup { id, state, created_at, resources, volumes });
        }
    }
    backups.retain(|backup| !backup.resources.is_empty() || !backup.volumes.is_empty());
    Ok(Json(backups))
}

async fn restorable_times(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, id)): Path<(String, String)>,
) -> Result<Json<Vec<TimeRange>>> {
    let sql = &mut *api.sql().await?;
    let resource = store::resource::get(sql, store::parse_uuid(&id)?).await?;
    if !resource.apps.contains(&app.id) {
        return Err(Error::NotFound);
    }
    source::restorable_times(sql, &resource).await.map(Json)
}
