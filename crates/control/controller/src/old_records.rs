//! Removes the records of objects that were deleted long ago, so that the controller's database stops growing.

use std::time::Duration;

use chrono::TimeDelta;
use flynn_background::{Outcome, Task};
use flynn_core::ApiState;
use flynn_store::{self as store, Result};
use tracing::info;

const KEPT_FOR: TimeDelta = TimeDelta::days(store::old_records::HISTORY_DAYS as i64);
const PASS_INTERVAL: Duration = Duration::from_secs(3600);
/// A cluster that has just been updated may have the records of years. Requests come first.
const BATCH_DELAY: Duration = Duration::from_secs(1);
/// A pass fails if a request begins to use a record at the same moment. The status should not show that for an hour.
const RETRY_DELAY: Duration = Duration::from_secs(60);

pub(crate) fn task(api: &ApiState) -> Task {
    Task::new("old-records", PASS_INTERVAL, api.clone(), pass).retry_after(RETRY_DELAY)
}

async fn pass(api: ApiState) -> Result<Outcome> {
    let records = store::old_records::remove_batch(&mut *api.sql().await?, KEPT_FOR).await?;
    if records == 0 {
        return Ok(Outcome::Done);
    }

    info!(records, "removed the records of objects that were deleted long ago");
    Ok(Outcome::RunAgainIn(BATCH_DELAY))
}
