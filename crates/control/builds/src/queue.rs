//! Queues builds, and tells the receivers of them.

use std::time::Duration;

use axum::http::Method;
use flynn_background::{Outcome, Task};
use flynn_core::ApiState;
use flynn_store as store;
use flynn_store::{AppUuid, Change, Result};
use flynn_types::error::ApiError;
use flynn_types::source::{Build, BuildState, QUEUE_HINT_PATH, Source, is_webhook_author};

const MAX_QUEUED_PER_APP: usize = 5;
/// Finds the builds that another controller has left.
const REVIEW_INTERVAL: Duration = Duration::from_secs(30);
/// A hint is repeated this often until a receiver has claimed the build.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Queues a build, unless an equal one is the last in the queue: that one will fetch the newest code anyway.
pub async fn enqueue(change: &mut Change, app_id: AppUuid, source: &Source, author: &str) -> Result<Build> {
    store::app::lock(change.sql(), &app_id.to_string()).await?;
    let mut queued = store::build::of_app(change.sql(), app_id).await?;
    queued.retain(|build| build.state == BuildState::Queued);

    // A webhook's build skips unchanged code, so it cannot stand in for a build that a person asks for.
    if let Some(last) = queued.first()
        && last.source == *source
        && (is_webhook_author(author) || !is_webhook_author(&last.author))
    {
        return Ok(last.clone());
    }
    if queued.len() >= MAX_QUEUED_PER_APP {
        return Err(ApiError::conflict(format!("{MAX_QUEUED_PER_APP} builds of this app are waiting already")).into());
    }
    store::build::insert(change.sql(), app_id, source, author).await
}

pub fn tasks(api: &ApiState) -> Vec<Task> {
    vec![
        Task::new("builds", REVIEW_INTERVAL, api.clone(), dispatch)
            .retry_after(RETRY_DELAY)
            .woken_by(&api.wakeups.builds),
    ]
}

/// Notifies the receivers if a build can start.
async fn dispatch(api: ApiState) -> Result<Outcome> {
    let can_start = store::build::review(&mut *api.sql().await?).await?;
    if !can_start {
        return Ok(Outcome::Done);
    }

    hint_receivers(&api).await?;
    Ok(Outcome::RunAgainIn(RETRY_DELAY))
}

async fn hint_receivers(api: &ApiState) -> Result<()> {
    let Some(discoverd) = api.discoverd() else { return Ok(()) };
    let receivers = discoverd.instances("gitreceive").await;
    let receivers = receivers.map_err(|err| ApiError::unavailable(format!("cannot find gitreceive: {err}")))?;

    // One receiver that is down must not keep the others from building.
    let mut result = Ok(());
    for receiver in receivers {
        let client = flynn_http::Client::new(&format!("http://{}", receiver.addr)).with_timeout(RETRY_DELAY);
        if let Err(err) = client.send(Method::POST, QUEUE_HINT_PATH).await {
            result = Err(ApiError::unavailable(format!("cannot reach gitreceive at {}: {err}", receiver.addr)).into());
        }
    }
    result
}
