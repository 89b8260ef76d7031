//! Collects the samples of all hosts, and turns them into charts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chrono::Utc;
use flynn_core::{ApiState, hosts};
use flynn_store::Result;
use flynn_types::metrics::{Kind, SeriesQuery, SeriesSet, column};
use tracing::debug;

use crate::chart::Axis;

const HOST_TIMEOUT: Duration = Duration::from_secs(3);
const CACHE_LIFETIME: Duration = Duration::from_secs(15);
/// A host that is down must not hold up the list of apps.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(50);

/// Returns the merged series, and the hosts that did not answer.
pub(crate) async fn collect(api: &ApiState, query: &SeriesQuery) -> Result<(SeriesSet, Vec<String>)> {
    let asked = hosts::ask_all(api, HOST_TIMEOUT, |host| async move { host.metrics(query).await }).await?;
    let mut merged = SeriesSet::default();
    asked.answers.iter().for_each(|series| merged.merge(series));
    Ok((merged, asked.missing))
}

type RequestsByApp = Arc<BTreeMap<String, Vec<u64>>>;

/// Caches the small charts of the list of apps.
#[derive(Default)]
pub struct RecentRequests {
    refreshed_at: parking_lot::Mutex<Option<Instant>>,
    requests: parking_lot::Mutex<RequestsByApp>,
}

/// Returns the requests of the last hour in steps of five minutes, by the app's id.
pub async fn recent_requests(api: &ApiState, cache: &Arc<RecentRequests>) -> RequestsByApp {
    if cache.begin_refresh() {
        let refreshing = refresh(api.clone(), cache.clone());
        let task = api.tasks.spawn(async {
            if let Err(err) = refreshing.await {
                debug!(%err, "cannot refresh the charts of the list of apps");
            }
        });
        let _ = tokio::time::timeout(REFRESH_TIMEOUT, task).await; // the next caller gets it
    }
    cache.requests.lock().clone()
}

impl RecentRequests {
    fn begin_refresh(&self) -> bool {
        let mut refreshed_at = self.refreshed_at.lock();
        let is_stale = refreshed_at.is_none_or(|time| time.elapsed() > CACHE_LIFETIME);
        if is_stale {
            *refreshed_at = Some(Instant::now());
        }
        is_stale
    }
}

async fn refresh(api: ApiState, cache: Arc<RecentRequests>) -> Result<()> {
    let axis = Axis::ending_at(Utc::now().timestamp(), 300, 12);
    let (series, _) = collect(&api, &SeriesQuery { kind: Some(Kind::Traffic), ..axis.query(None) }).await?;

    let mut requests = BTreeMap::new();
    for (key, points) in series.0 {
        let counts = axis.times().map(|time| points.get(&time).map_or(0, |sample| sample.get(column::REQUESTS)));
        requests.insert(key.app, counts.collect());
    }
    *cache.requests.lock() = Arc::new(requests);
    Ok(())
}
