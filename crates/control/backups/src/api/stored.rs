//! Complete backups: as a stream, and those that the cluster stores.

use std::io;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use chrono::Utc;
use flynn_archive::{Key, parts};
use flynn_backup_plan::copies::BackupLocation;
use flynn_core::auth::{Authorized, Permission};
use flynn_core::{ApiState, audit, formations};
use flynn_destination::Bucket;
use flynn_destination::streams::{self, Chunks};
use flynn_endpoints::{Endpoints, Input, QueryInput};
use flynn_store as store;
use flynn_store::{Error, Result, invalid};
use flynn_types::access::Action;
use flynn_types::backup::{
    ArchiveFilter, ArchiveGap, BackupOptions, BackupOverview, BackupSettings, Destination, SettingsOptions,
    StoredBackup, TimeRange,
};
use flynn_types::controller::Resource;
use flynn_types::setup::BackupKey;
use futures_util::{FutureExt as _, StreamExt as _};
use sqlx::PgConnection;

use crate::{archive, archived_log, copies, queries, schedule, source, stored_data, system_apps, warnings};

const OTHER_KEY: &str = "the backups at this destination have another key, so the key that you have saved would open no later backup. \
    Name the saved key with --key-file. To change the key on purpose, add --replace-key, and keep the old key for the old backups";
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);
/// Lets the reason of a failure reach the client before its connection is broken.
const FAILURE_DELAY: Duration = Duration::from_secs(2);

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/backups", Permission::Cluster, "The stored backups, with their settings and warnings", overview)
        .post("/backups", Permission::Cluster, "Store and prove a backup (asynchronous)", start)
        .query::<BackupOptions>()
        .get("/backups/{id}/archive", Permission::Cluster, "Download a stored backup, or the latest good one", download)
        .query::<ArchiveFilter>()
        .get("/backup-archive", Permission::Cluster, "Make a backup with volumes and network rules", stream)
        .query::<BackupOptions>()
        .parameter::<bool>("skip_unreadable", "Goes on without data that cannot be read, and lists it in contents.json")
        .put("/backup-settings", Permission::Cluster, "Change the settings of backups", configure)
        .query::<SettingsOptions>()
        .request::<BackupSettings>()
        .post("/backup-keys", Permission::Cluster, "Make a key for a destination, without storing it", new_key)
        .delete("/held-formations", Permission::Cluster, "Start the apps of a restored cluster", start_held_formations)
        .get(
            "/apps/{app}/resources/{id}/restorable-times",
            Permission::App(Action::Read),
            "The times to which a database can be restored",
            restorable_times,
        )
        .get(
            "/apps/{app}/resources/{id}/archive-gaps",
            Permission::App(Action::Read),
            "The times to which a database cannot be restored, with the reasons",
            archive_gaps,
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
    let archive = archive.flat_map(|entry| entry.map_or_else(announce_failure, streams::from_bytes));
    ([(header::CONTENT_TYPE, "application/tar")], Body::from_stream(archive)).into_response()
}

async fn download(
    State(api): State<ApiState>,
    Path(reference): Path<String>,
    QueryInput(filter): QueryInput<ArchiveFilter>,
) -> Result<Response> {
    Ok(tar_response(stored_data::open_whole(&api, &reference, filter.app).await?))
}

#[derive(serde::Deserialize)]
struct StreamOptions {
    #[serde(default)]
    skip_unreadable: bool,
}

async fn stream(
    State(api): State<ApiState>,
    QueryInput(options): QueryInput<BackupOptions>,
    QueryInput(StreamOptions { skip_unreadable }): QueryInput<StreamOptions>,
) -> Result<Response> {
    system_apps::describe(&api).await?;
    Ok(tar_response(archive::whole(&api, options, skip_unreadable)))
}

fn announce_failure(err: io::Error) -> Chunks {
    let entry = parts::entry("failed", parts::FAILURE, err.to_string().as_bytes()).unwrap_or_default();
    streams::from_bytes(entry).chain(tokio::time::sleep(FAILURE_DELAY).map(|()| Err(err)).into_stream()).boxed()
}

async fn configure(
    State(api): State<ApiState>,
    QueryInput(options): QueryInput<SettingsOptions>,
    Input(mut settings): Input<BackupSettings>,
) -> Result<()> {
    schedule::next_time(&settings, Utc::now())?;
    let old = queries::plan(&mut *api.sql().await?).await?.settings.destination;
    if let Some(new) = &mut settings.destination {
        match &old {
            Some(old) if *new == (Destination { url: old.url.clone(), ..Destination::default() }) => {
                new.clone_from(old)
            }
            _ => check(old.as_ref(), new, options).await.map_err(|err| invalid("", err.to_string()))?,
        }
    }

    let mut change = api.change().await?;
    queries::set_settings(change.sql(), &settings).await?;
    let new = settings.destination.as_ref();
    if old.as_ref().map(|it| (&it.url, &it.key)) != new.map(|it| (&it.url, &it.key)) {
        archived_log::forget_all(change.sql()).await?;
    }

    // The former credentials may be about to end.
    for copy in copies::list(change.sql(), None).await? {
        if let (Some(BackupLocation::Bucket(former)), Some(new)) = (&copy.place, new)
            && former.url == new.url
            && former.env != new.env
            && copy.owns_its_file()
        {
            let place = BackupLocation::Bucket(Destination { env: new.env.clone(), ..former.clone() });
            copies::set_place(change.sql(), copy.file_name(), Some(&place)).await?;
        }
    }
    change.commit().await?;
    api.wakeups.backups.wake();
    Ok(())
}

async fn check(old: Option<&Destination>, new: &Destination, options: SettingsOptions) -> io::Result<()> {
    let bucket = Bucket::open(new)?;
    let checking = async {
        bucket.check().await?;
        if options.replace_key {
            return Ok(false);
        }
        match old.filter(|old| old.url == new.url) {
            Some(old) => Ok(!is_same_key(old, new)),
            // The folder may hold the backups of an earlier setting, or of a lost cluster.
            None => bucket.has_other_key().await,
        }
    };

    let checked = tokio::time::timeout(CHECK_TIMEOUT, checking).await;
    let has_other_key = checked.map_err(|_| io::Error::other("the destination does not answer"))??;
    if has_other_key { Err(io::Error::other(OTHER_KEY)) } else { Ok(()) }
}

/// The text of a key may have comments, and the line ends of any system.
fn is_same_key(one: &Destination, other: &Destination) -> bool {
    let [one, other] =
        [one, other].map(|it| it.key.expose().lines().map(str::trim).find(|line| line.parse::<Key>().is_ok()));
    one == other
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

/// The resource of another app counts as missing.
async fn resource_of_app(sql: &mut PgConnection, app: &str, id: &str) -> Result<Resource> {
    let resource = store::resource::get(sql, store::parse_uuid(id)?).await?;
    if !resource.apps.iter().any(|own| own == app) {
        return Err(Error::NotFound);
    }
    Ok(resource)
}

async fn restorable_times(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, id)): Path<(String, String)>,
) -> Result<Json<Vec<TimeRange>>> {
    let sql = &mut *api.sql().await?;
    let resource = resource_of_app(sql, &app.id, &id).await?;
    source::restorable_times(sql, &resource).await.map(Json)
}

async fn archive_gaps(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, id)): Path<(String, String)>,
) -> Result<Json<Vec<ArchiveGap>>> {
    let sql = &mut *api.sql().await?;
    let resource = resource_of_app(sql, &app.id, &id).await?;
    source::archive_gaps(sql, &resource).await.map(Json)
}

/// A browser cannot make a key of age by itself.
async fn new_key() -> Result<Json<BackupKey>> {
    audit::describe("Make a key for a backup destination".to_owned());
    Ok(Json(BackupKey { line: Key::generate().to_string() }))
}
