//! Deletes old releases of an app that were built from code.

use std::collections::BTreeSet;

use flynn_store::NewEvent;
use flynn_types::controller::{AppGarbageCollection, AppGarbageCollectionEvent, EventType, app_meta};
use flynn_types::id::{AppId, ReleaseId};
use sqlx::PgPool;
use uuid::Uuid;

use super::{DeletionError, finish_with_event};
use crate::Context;
use crate::queue::{JobOutcome, Lease};

/// A release that garbage collection may delete.
#[derive(Clone, Debug)]
struct Candidate {
    id: ReleaseId,
    /// One of its formations has a count above zero.
    is_active: bool,
    is_built: bool,
    /// The blob store URI of its slug, or of the image built from its Dockerfile.
    slug: Option<String>,
}

/// Limits inactive releases even if they share a slug, because every change of the environment creates a release.
const MAX_INACTIVE_RELEASES: usize = 200;

/// Returns the inactive built releases that come after `limit` distinct slugs. `candidates` are sorted newest first.
fn expired_releases(candidates: &[Candidate], limit: usize) -> Vec<ReleaseId> {
    let mut slugs = BTreeSet::new();
    let mut retained = 0;
    let mut expired = Vec::new();
    for release in candidates.iter().filter(|release| release.is_built && !release.is_active) {
        if slugs.len() >= limit || retained >= MAX_INACTIVE_RELEASES {
            expired.push(release.id.clone());
        } else {
            slugs.extend(&release.slug);
            retained += 1;
        }
    }
    expired
}

pub(crate) async fn run(context: &Context, app: AppId, lease: &Lease) -> JobOutcome {
    let event = |deleted: Vec<String>, error: String| {
        let collection = AppGarbageCollection { app_id: app.to_string(), deleted_releases: Some(deleted) };
        let data = AppGarbageCollectionEvent { app_garbage_collection: Some(collection), error };
        NewEvent::new(EventType::AppGarbageCollection, app.as_str(), &data).app_str(app.as_str())
    };
    match collect(context, lease, &app, &event).await {
        Ok(outcome) => outcome,
        Err(failure) => failure.report(context, |error| event(Vec::new(), error)).await,
    }
}

async fn collect(
    context: &Context,
    lease: &Lease,
    app: &AppId,
    event: &impl Fn(Vec<String>, String) -> NewEvent,
) -> Result<JobOutcome, DeletionError> {
    let Some(record) = context.controller.app(app.as_str()).await? else { return Ok(JobOutcome::Done) };
    let limit = match record.meta.get(app_meta::MAX_INACTIVE_RELEASES).map(String::as_str) {
        None | Some("false") => return Ok(JobOutcome::Done),
        Some(text) => text.parse::<usize>(),
    };
    let Ok(limit) = limit else {
        // A retry cannot succeed until the user corrects the value.
        let error = format!("app metadata {} is invalid: use a number or false", app_meta::MAX_INACTIVE_RELEASES);
        finish_with_event(context, lease, event(Vec::new(), error)).await?;
        return Ok(JobOutcome::Recorded);
    };
    let mut deleted = Vec::new();
    for release in expired_releases(&candidates(&context.pool, app).await?, limit) {
        lease.ensure_valid().await?;
        let release = release.to_string();
        match context.controller.delete_release(app.as_str(), &release).await {
            Ok(true) => deleted.push(release),
            Ok(false) => {}
            Err(err) if err.is_retryable() => return Err(err.into()),
            // The release is in use again, or another app uses it.
            Err(err) => tracing::info!(%app, release, %err, "cannot delete an old release"),
        }
    }
    finish_with_event(context, lease, event(deleted, String::new())).await?;
    Ok(JobOutcome::Recorded)
}

/// All releases of an app, newest first.
async fn candidates(pool: &PgPool, app: &AppId) -> Result<Vec<Candidate>, sqlx::Error> {
    let rows = sqlx::query_as::<_, (Uuid, bool, bool, Option<String>)>(
        "SELECT r.release_id,
            EXISTS (SELECT FROM formations f, jsonb_each_text(CASE jsonb_typeof(f.processes) WHEN 'object'
                    THEN f.processes ELSE '{}' END) counts
                WHERE f.release_id = r.release_id AND f.deleted_at IS NULL AND counts.value::bigint > 0),
            coalesce(r.meta->>'git' = 'true', false) OR is_container,
            (SELECT a.uri FROM release_artifacts ra JOIN artifacts a USING (artifact_id)
                WHERE ra.release_id = r.release_id AND ra.deleted_at IS NULL AND a.meta->>'blobstore' = 'true'
                    -- A slug is above the image of its stack.
                    AND ra.index = CASE WHEN is_container THEN 0 ELSE 1 END)
         FROM releases r, LATERAL (SELECT coalesce(r.meta->>'slugrunner.stack' = 'container', false) AS is_container) kind
         WHERE r.app_id = $1 AND r.deleted_at IS NULL ORDER BY r.created_at DESC, r.release_id",
    );
    let rows = rows.bind(app.uuid()).fetch_all(pool).await?;
    let candidate = |(id, is_active, is_built, slug)| Candidate { id: ReleaseId::from(id), is_active, is_built, slug };
    Ok(rows.into_iter().map(candidate).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn active_ones_do_not_count_and_a_slug_counts_once() {
        let release = |number: u128, is_active, slug: &str| Candidate {
            id: ReleaseId::from(Uuid::from_u128(number)),
            is_active,
            is_built: true,
            slug: Some(slug.to_owned()),
        };
        let mut releases = vec![
            release(7, false, "e"),
            release(6, true, "d"),
            release(5, false, "c"),
            release(4, false, "c"),
            release(3, false, "b"),
            release(2, false, "a"),
            release(1, false, "d"),
        ];
        releases.push(Candidate { is_built: false, ..release(0, false, "z") });
        let numbers = |limit| {
            expired_releases(&releases, limit).iter().map(|id| id.uuid().unwrap().as_u128()).collect::<Vec<_>>()
        };
        assert_eq!(numbers(3), [2, 1]);
        assert_eq!(numbers(0), [7, 5, 4, 3, 2, 1]);
        assert_eq!(numbers(10), []);
        let many: Vec<_> =
            (0..=MAX_INACTIVE_RELEASES).rev().map(|number| release(number as u128, false, "same")).collect();
        assert_eq!(
            expired_releases(&many, 3),
            [ReleaseId::from(Uuid::from_u128(0))],
            "changes of the environment alone"
        );
    }
}
