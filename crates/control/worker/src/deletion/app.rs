//! Deletes an app with its routes, releases, resources, files and logs.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_catalogue::Component;
use flynn_http::Client;
use flynn_store::{self as store, AppUuid, NewEvent};
use flynn_types::access::HIDDEN;
use flynn_types::controller::{AppDeletion, AppDeletionEvent, EventType};
use flynn_types::id::AppId;
use flynn_types::router::RouteKind;
use sqlx::PgPool;
use tokio::time::Instant;

use super::{DeletionError, delete_file};
use crate::Context;
use crate::queue::{JobOutcome, Lease};

/// How long to wait for the files of the app's releases to be deleted. Their deletion continues after the timeout.
const FILE_DELETION_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The service name of the log aggregators.
const LOG_AGGREGATOR: &str = "logaggregator";
const LOG_DELETION_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn run(context: &Context, app: String, lease: &Lease) -> JobOutcome {
    let mut deleted = AppDeletion { app_id: app.clone(), ..AppDeletion::default() };
    let done = async {
        let Ok(id) = app.parse::<uuid::Uuid>().map(AppId::from) else { return Ok(JobOutcome::Done) };
        let Some(stored) = context.controller.app(&app).await? else {
            if is_purged(&context.pool, &id).await? {
                delete_files(context, lease, &id).await?;
                delete_logs(context, &id).await;
            }
            return Ok(JobOutcome::Done);
        };
        delete(context, lease, &id, &mut deleted).await?;
        // A component has no files. If its deletion waited for a blob store that is gone too, a later attempt would destroy
        // the component that `flynn-host fix` has restored meanwhile.
        if !Component::is_component(&stored) {
            context.controller.delete_build_images(&app, "").await?;
            delete_files(context, lease, &id).await?;
        }
        delete_logs(context, &id).await;
        mark_deleted(context, lease, &id, event(&deleted, String::new())).await?;
        Ok::<_, DeletionError>(JobOutcome::Recorded)
    };
    match done.await {
        Ok(outcome) => outcome,
        Err(failure) => failure.report(context, |error| event(&deleted, error)).await,
    }
}

fn event(deletion: &AppDeletion, error: String) -> NewEvent {
    let data = AppDeletionEvent { app_deletion: Some(deletion.clone()), error };
    NewEvent::new(EventType::AppDeletion, &deletion.app_id, &data).app_str(&deletion.app_id)
}

/// Records each deleted object in `deleted`, so that a failure can report the progress.
async fn delete(context: &Context, lease: &Lease, id: &AppId, deleted: &mut AppDeletion) -> Result<(), DeletionError> {
    let app = id.to_string();
    let controller = &context.controller;

    // The route of a domain can go only after those of its paths.
    let mut routes = controller.app_routes(&app).await?;
    routes.sort_by_key(|route| route.path.len() <= 1);
    for route in routes {
        lease.ensure_valid().await?;
        let kind = match route.kind {
            RouteKind::Http => "http",
            RouteKind::Tcp => "tcp",
        };
        if controller.delete_route(&app, kind, &route.id).await? {
            deleted.deleted_routes.get_or_insert_default().push(route.without_key());
        }
    }
    let releases = controller.releases(&app).await?;
    unset_release(&context.pool, id).await?;
    for mut release in releases {
        lease.ensure_valid().await?;
        match controller.delete_release(&app, &release.id).await {
            Ok(true) => {
                hide_values(&mut release.env);
                release.processes.values_mut().for_each(|process| hide_values(&mut process.env));
                deleted.deleted_releases.get_or_insert_default().push(release);
            }
            Ok(false) => {}
            Err(err) if err.is_retryable() => return Err(err.into()),
            Err(err) => tracing::info!(app, release = release.id, %err, "release not deleted: another app uses it"),
        }
    }

    // Apps that are purged together must not leave a shared resource to each other. The queue is read first, because an app
    // whose purge ended between the two reads would otherwise look like a user that stays. Deleting a resource twice is safe.
    let being_purged = apps_being_purged(&context.pool).await?;
    for mut resource in controller.resources(&app).await? {
        lease.ensure_valid().await?;
        if resource.apps.iter().all(|user| *user == app || being_purged.contains(user))
            && controller.delete_resource(&resource.provider_id, &resource.id).await?
        {
            hide_values(&mut resource.env);
            deleted.deleted_resources.get_or_insert_default().push(resource);
        }
    }
    Ok(())
}

/// A controller of an earlier version sends secrets, which a worker could not encrypt in its event.
fn hide_values(env: &mut BTreeMap<String, String>) {
    env.values_mut().for_each(|value| HIDDEN.clone_into(value));
}

async fn delete_files(context: &Context, lease: &Lease, id: &AppId) -> Result<(), DeletionError> {
    let app = id.to_string();
    for file in ["repos/ID.tar", "repos/ID", "ID-cache.tgz", "builds/ID"].map(|it| it.replace("ID", &app)) {
        lease.ensure_valid().await?;
        delete_file(context, &format!("{}/{file}", context.blobstore.base())).await?;
    }
    wait_until_files_deleted(&context.pool, id).await
}

/// Asks the log aggregators to drop the app's buffered lines. An error does not fail the deletion, because an
/// aggregator evicts the lines anyway when it needs the memory.
async fn delete_logs(context: &Context, app: &AppId) {
    let Some(discovery) = &context.discovery else { return };
    let aggregators = match discovery.instances(LOG_AGGREGATOR).await {
        Ok(aggregators) => aggregators,
        Err(err) if err.is_not_found() => return,
        Err(err) => return tracing::warn!(%app, %err, "cannot list log aggregators to delete the app's log"),
    };
    for aggregator in aggregators {
        // The registered port receives log lines; the API is on the default port.
        let host = aggregator.addr.rsplit_once(':').map_or(&*aggregator.addr, |(host, _)| host);
        let client = Client::new(&format!("http://{host}")).with_timeout(LOG_DELETION_TIMEOUT);
        if let Err(err) = client.send(http::Method::DELETE, &format!("/log/{app}")).await {
            tracing::warn!(%app, aggregator = aggregator.addr, %err, "cannot delete the app's log");
        }
    }
}

/// Returns the ids of the apps whose purge is queued or running. An app that can be undeleted is never among them.
async fn apps_being_purged(pool: &PgPool) -> Result<Vec<String>, sqlx::Error> {
    let query =
        "SELECT args->>'id' FROM que_jobs WHERE queue = '' AND job_class = 'app_deletion' AND args->>'id' IS NOT NULL";
    sqlx::query_scalar(query).fetch_all(pool).await
}

/// Whether an app was deleted earlier, and can no longer be undeleted.
async fn is_purged(pool: &PgPool, app: &AppId) -> Result<bool, sqlx::Error> {
    let query = "SELECT EXISTS (SELECT FROM apps WHERE app_id = $1 AND deleted_at IS NOT NULL
        AND meta->>'flynn-system-app' IS DISTINCT FROM 'true' AND app_id NOT IN (SELECT id FROM deleted_objects))";
    sqlx::query_scalar(query).bind(app.uuid()).fetch_one(pool).await
}

async fn unset_release(pool: &PgPool, app: &AppId) -> Result<(), sqlx::Error> {
    let unset = sqlx::query("UPDATE apps SET release_id = NULL, updated_at = now() WHERE app_id = $1");
    unset.bind(app.uuid()).execute(pool).await.map(drop)
}

/// Waits for the queued jobs that delete the files of the app's releases.
async fn wait_until_files_deleted(pool: &PgPool, app: &AppId) -> Result<(), DeletionError> {
    let deadline = Instant::now() + FILE_DELETION_TIMEOUT;
    let pending = "SELECT EXISTS (SELECT FROM que_jobs WHERE job_class = 'release_cleanup' AND error_count = 0
        AND args->>'AppID' = $1)";
    while sqlx::query_scalar::<_, bool>(pending).bind(app.as_str()).fetch_one(pool).await? && Instant::now() < deadline
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Marks the app as deleted, deletes the job and writes the event, in one transaction.
async fn mark_deleted(context: &Context, lease: &Lease, app: &AppId, event: NewEvent) -> Result<(), DeletionError> {
    let mut transaction = context.pool.begin().await?;
    let id = AppUuid::parse(app.as_str())?;
    store::deleted::hide_app(&mut transaction, id).await?;
    store::deleted::forget_attachments(&mut transaction, id).await?;

    let stop = sqlx::query(
        "UPDATE formations SET deleted_at = now(), updated_at = now(), processes = NULL
         WHERE app_id = $1 AND deleted_at IS NULL",
    );
    stop.bind(id).execute(&mut *transaction).await?;

    lease.finish_in(&mut transaction).await?;
    event.insert(&mut transaction).await?;
    Ok(transaction.commit().await?)
}
