//! The queue of builds that need no client.
//!
//! ```text
//! request or webhook ─► row in `builds` ─► hint to a receiver ─► it claims the build, and reports its progress and log
//! ```

mod deploy_key;
pub(crate) mod source;
pub(crate) mod webhook;

pub(crate) use deploy_key::DeployKey;

use std::time::Duration;

use axum::http::Method;
use flynn_types::error::ApiError;
use flynn_types::source::{Build, BuildState, QUEUE_HINT_PATH, Source};

use crate::database::Change;
use crate::error::Result;
use crate::state::ApiState;
use crate::store;
use crate::store::AppUuid;

const MAX_QUEUED_PER_APP: usize = 5;
/// Finds the builds that another controller has left.
const REVIEW_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Queues a build, unless an equal one is the last in the queue: that one will fetch the newest code anyway.
pub(crate) async fn enqueue(change: &mut Change, app_id: AppUuid, source: &Source, author: &str) -> Result<Build> {
    store::app::lock(change.sql(), &app_id.to_string()).await?;
    let mut queued = store::build::of_app(change.sql(), app_id).await?;
    queued.retain(|build| build.state == BuildState::Queued);

    if let Some(equal) = queued.first().filter(|last| last.source == *source) {
        return Ok(equal.clone());
    }
    if queued.len() >= MAX_QUEUED_PER_APP {
        return Err(ApiError::conflict(format!("{MAX_QUEUED_PER_APP} builds of this app are waiting already")).into());
    }
    store::build::insert(change.sql(), app_id, source, author).await
}

/// Tells the receivers whenever a build can start. Never returns.
pub(crate) async fn dispatch(api: ApiState) {
    loop {
        let can_start = async { store::build::review(&mut *api.sql().await?).await }.await;
        if let Ok(true) = can_start {
            hint_receivers(&api).await;
        }
        let delay = if let Ok(false) = can_start { REVIEW_INTERVAL } else { RETRY_DELAY };
        let _ = tokio::time::timeout(delay, api.builds_changed.notified()).await;
    }
}

async fn hint_receivers(api: &ApiState) {
    let Some(discoverd) = &api.discoverd else { return };
    for receiver in discoverd.instances("gitreceive").await.unwrap_or_default() {
        let client = flynn_http::Client::new(&format!("http://{}", receiver.addr)).with_timeout(RETRY_DELAY);
        let _ = client.send(Method::POST, QUEUE_HINT_PATH).await; // repeated until a receiver has claimed the build
    }
}
