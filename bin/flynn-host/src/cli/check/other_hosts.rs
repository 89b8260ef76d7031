//! The part of `flynn-host check` that needs a running daemon: the links to the other hosts, and failing joins.

use std::net::SocketAddr;
use std::time::Duration;

use flynn_check::{Finding, Link, Severity};
use flynn_membership::JoinProblem;
use flynn_membership::api::JOIN_PROBLEMS_PATH;
use flynn_network::{Leases, OVERLAY_PORT, lease};
use flynn_types::secret::Secret;
use futures_util::{StreamExt as _, stream};

use crate::cli::cluster::connect;
use crate::daemon::Options;

const DAEMON_TIMEOUT: Duration = Duration::from_secs(3);
/// Each link has up to 180 probes under way, and a process has 1,024 descriptors by default.
const CONCURRENT_LINKS: usize = 4;

/// Returns nothing if the daemon does not run, or is of an earlier release.
pub(super) async fn join_problems(options: &Options, host_key: Option<Secret>) -> Vec<Finding> {
    let mut api = flynn_http::Client::new(&format!("http://127.0.0.1:{}", options.http_port));
    if let Some(key) = host_key {
        api = api.with_basic_auth(key.expose());
    }

    let problems = api.with_timeout(DAEMON_TIMEOUT).get_json::<Vec<JoinProblem>>(JOIN_PROBLEMS_PATH).await;
    let finding = |JoinProblem { problem, remedy }| Finding { severity: Severity::Warning, problem, remedy };
    problems.unwrap_or_default().into_iter().map(finding).collect()
}

/// Measures the link to each other host that belongs to the cluster.
pub(super) async fn links() -> anyhow::Result<Vec<Link>> {
    let discoverd = connect()?.discoverd.with_retry_timeout(Duration::ZERO).with_request_timeout(DAEMON_TIMEOUT);
    let Ok(Some(leases)) = discoverd.document::<Leases>(lease::SERVICE).read().await else { return Ok(Vec::new()) };

    let mut measurements = Vec::new();
    for (subnet, entry) in leases.value.iter() {
        let is_own = flynn_identity::is_local_address(entry.public_ip.into());
        if is_own || entry.additional {
            continue;
        }
        let status = SocketAddr::from((subnet.address(), entry.status_port().unwrap_or(OVERLAY_PORT)));
        let host = entry.host_id.map_or_else(|| entry.public_ip.to_string(), |id| id.to_string());
        measurements.push(Link::measure(host, status));
    }

    let mut links: Vec<_> = stream::iter(measurements).buffer_unordered(CONCURRENT_LINKS).collect().await;
    links.sort_by(|one, other| one.host.cmp(&other.host));
    Ok(links)
}
