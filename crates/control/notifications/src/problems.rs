//! Finds the present problems of apps and of the cluster.

use std::time::Duration;

use flynn_core::ApiState;
use flynn_store as store;
use flynn_store::Result;
use flynn_types::error::ApiError;
use flynn_types::notification::{Problem, Topic};
use flynn_types::report::ClusterReport;

use crate::ledger::Observation;

const REPORT_URL: &str = "http://status-web.discoverd/report.json";
const REPORT_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_REPORT_BYTES: usize = 8 << 20;
/// A single exit may be a `flynn kill`, or the fault of a host.
const MIN_RESTARTS: i32 = 2;

pub async fn cluster_report(api: &ApiState) -> Result<ClusterReport> {
    let reading = async {
        let client = api.discoverd()?.http(REPORT_URL).with_timeout(REPORT_TIMEOUT);
        // The report of an unhealthy cluster comes with the status 500.
        let request = http::Request::get(REPORT_URL).body(Default::default()).ok()?;
        serde_json::from_slice(client.send_as_is(request, MAX_REPORT_BYTES).await.ok()?.body()).ok()
    };
    Ok(reading
        .await
        .ok_or_else(|| ApiError::unavailable("the status service does not answer: try flynn-host status"))?)
}

pub(crate) async fn of_apps(api: &ApiState) -> Result<Vec<Problem>> {
    let sql = &mut *api.sql().await?;
    let mut problems = store::health::crashing(sql, MIN_RESTARTS).await?;
    problems.extend(store::health::failed_deploys(sql).await?);
    problems.extend(store::health::failed_schedules(sql).await?);
    problems.extend(store::health::failed_backups(sql).await?);
    Ok(problems)
}

pub(crate) fn of_cluster(report: &ClusterReport) -> Vec<Problem> {
    let mut problems = Vec::new();
    for warning in &report.warnings {
        let Some(topic) = warning.topic else { continue };
        let (subject, detail) = (warning.subject.clone(), format!("To fix it: {}", warning.remedy));
        // A title that starts with the id of a host keeps its spelling.
        let title =
            warning.problem.strip_prefix("the").filter(|_| topic != Topic::HostDown).map(|rest| format!("The{rest}"));
        problems.push(Problem {
            topic,
            subject,
            title: title.unwrap_or_else(|| warning.problem.clone()),
            detail,
            ..Problem::default()
        });
    }

    if report.desired_peers > 0 && !report.peers.iter().any(|peer| peer.role == "primary" && peer.ready) {
        problems.push(database_down());
    }
    problems
}

/// Combines the two sources, each of which is `None` if it did not answer.
pub(crate) fn observation(of_apps: Option<Vec<Problem>>, report: Option<&ClusterReport>) -> Observation {
    let mut checked = Vec::new();
    if of_apps.is_some() {
        checked.extend([Topic::AppCrashing, Topic::DeployFailed, Topic::ScheduleFailed]);
    }
    let has_apps = of_apps.is_some();
    let mut problems = of_apps.unwrap_or_else(|| vec![database_down()]);

    if let Some(report) = report {
        problems.extend(of_cluster(report));
        checked.push(Topic::DatabaseDown);
        // A host that is down reports no disk.
        if problems.iter().all(|problem| problem.topic != Topic::HostDown) {
            checked.push(Topic::DiskFilling);
        }
        if report.is_complete {
            checked.extend([Topic::HostDown, Topic::CertificateEnding]);
        }
        // Both the cluster and single apps can lack a backup.
        if report.is_complete && has_apps {
            checked.push(Topic::NoBackup);
        }
    }
    Observation { problems, checked }
}

fn database_down() -> Problem {
    Problem {
        topic: Topic::DatabaseDown,
        subject: "postgres".to_owned(),
        title: "The database takes no writes".to_owned(),
        detail: "Type flynn-host status on a host to see the reason.".to_owned(),
        ..Problem::default()
    }
}
