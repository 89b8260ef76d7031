//! Requests to the leading scheduler.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_http::Client;
use flynn_store::Result;
use flynn_types::error::ApiError;
use http::Method;

use crate::hosts::Host;
use crate::state::ApiState;

const SERVICE: &str = "controller-scheduler";
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
const RESTART_TIMEOUT: Duration = Duration::from_secs(5);

async fn leader(api: &ApiState) -> Option<Client> {
    let instance = api.discoverd()?.leader(SERVICE).await.ok()??;
    Some(Client::new(&format!("http://{}", instance.addr)).with_connect_retry_timeout(Duration::ZERO))
}

/// Puts the hosts into the scheduler's order for a one-off job. Without an answer the order stays, because operators need such
/// jobs most when the platform is broken. The `preferred` host comes first if it can take the job.
pub async fn rank(api: &ApiState, hosts: &mut [Host], memory: i64, preferred: Option<&str>) {
    if hosts.len() < 2 {
        return;
    }
    let asking = async { leader(api).await?.get_json::<Vec<String>>(&format!("/placement/{memory}")).await.ok() };
    let mut order = tokio::time::timeout(QUERY_TIMEOUT, asking).await.ok().flatten().unwrap_or_default();
    order.sort_by_key(|id| Some(id.as_str()) != preferred);
    hosts.sort_by_cached_key(|host| order.iter().position(|id| *id == host.id).unwrap_or(usize::MAX));
}

pub async fn restart(api: &ApiState, job_uuid: &str) -> Result<()> {
    let leader = leader(api).await.ok_or_else(|| ApiError::unavailable("no scheduler leads"))?;
    let sent = leader.with_timeout(RESTART_TIMEOUT).send(Method::POST, &format!("/jobs/{job_uuid}/restart")).await;
    Ok(sent.map_err(|err| ApiError::unavailable(format!("cannot ask the scheduler: {err}")))?)
}

/// Returns the requests in flight of each service that routers measure. A service whose figure is incomplete is missing.
pub async fn requests_in_flight(api: &ApiState) -> BTreeMap<String, f64> {
    let asking = async { leader(api).await?.get_json("/requests-in-flight").await.ok() };
    tokio::time::timeout(QUERY_TIMEOUT, asking).await.ok().flatten().unwrap_or_default()
}
