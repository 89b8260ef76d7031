//! The background task that brings all previews and seeds in line with their rows.

use std::time::Duration;

use flynn_background::{Lock, Outcome, Task};
use flynn_core::ApiState;
use flynn_store::{AppUuid, Error, Result};
use flynn_types::preview::PreviewState;
use futures_util::StreamExt as _;

use crate::lifecycle::Lifecycle;
use crate::parent::Parent;
use crate::removal::remove_if_over;
use crate::seeds::{self, Seeds};
use crate::status;
use crate::table::{self, StoredPreview};

/// Notices expiries, the night, and the work that another controller has left.
const PASS_INTERVAL: Duration = Duration::from_secs(30);
const BUSY_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// A provider that does not answer delays only its own app. Requests need the database's connections too.
const CONCURRENT_PARENTS: usize = 3;

pub fn task(api: &ApiState) -> Task {
    Task::new("previews", PASS_INTERVAL, api.clone(), pass).retry_after(RETRY_DELAY).woken_by(&api.wakeups.previews)
}

async fn pass(api: ApiState) -> Result<Outcome> {
    if table::parents(&mut *api.sql().await?).await?.is_empty() {
        return Ok(Outcome::Done);
    }
    // A restored cluster must not copy its databases before they have their data.
    if api.mode.is_cluster() && !flynn_instances::is_bootstrapped(&api).await? {
        return Ok(Outcome::Done);
    }

    match Lock::new("flynn", "previews").run(&api.pool, work_until_idle(&api)).await? {
        // The other controller may have read the rows just before the request that has woken this one.
        Outcome::RunsElsewhere => Ok(Outcome::RunAgainIn(RETRY_DELAY)),
        outcome => Ok(outcome),
    }
}

async fn work_until_idle(api: &ApiState) -> Result<()> {
    loop {
        let parents = table::parents(&mut *api.sql().await?).await?;
        let reviews = futures_util::stream::iter(parents).map(|id| Box::pin(review(api, id)));
        let results: Vec<_> = reviews.buffer_unordered(CONCURRENT_PARENTS).collect().await;
        if !results.into_iter().collect::<Result<Vec<_>>>()?.contains(&true) {
            return Ok(());
        }
        tokio::time::sleep(BUSY_INTERVAL).await;
    }
}

/// Returns whether more work follows soon.
async fn review(api: &ApiState, id: AppUuid) -> Result<bool> {
    let parent = Parent::load(&mut *api.sql().await?, id).await?;
    let previews = table::previews(&mut *api.sql().await?, id).await?;
    let is_copying = previews.iter().any(|preview| preview.progress.state == PreviewState::Preparing);
    let mut is_busy = seeds::advance(api, id, parent.as_ref(), is_copying).await?;

    let mut apps = previews.iter().filter(|preview| preview.app_id.is_some()).count();
    let mut remaining = Vec::new();
    for mut preview in previews {
        if remove_if_over(api, parent.as_ref(), &mut preview).await? {
            remaining.push(preview);
        } else {
            is_busy = true;
        }
    }

    let Some(parent) = &parent else { return Ok(is_busy) };
    let seeds = &Seeds::of(api, parent).await?;
    let mut reporter = status::Reporter::new(api, parent, &remaining);
    for before in remaining {
        let has_room = apps < parent.settings.max.into();
        let mut preview = match (Lifecycle { api, parent, seeds, has_room, preview: before.clone() }).advance().await {
            Err(Error::Api(refusal)) if !refusal.retry => failed(before.clone(), refusal.message),
            advanced => advanced?,
        };
        apps += usize::from(before.app_id != preview.app_id);
        is_busy |= matches!(preview.progress.state, PreviewState::Preparing | PreviewState::Building);

        reporter.report(&mut preview).await;
        if preview.progress != before.progress {
            preview.save(&mut *api.sql().await?).await?;
        }
    }
    Ok(is_busy)
}

/// The next commit or approval tries again.
fn failed(mut preview: StoredPreview, reason: String) -> StoredPreview {
    preview.progress.version = preview.version;
    preview.progress.state = PreviewState::Failed;
    preview.progress.detail = reason;
    preview
}
