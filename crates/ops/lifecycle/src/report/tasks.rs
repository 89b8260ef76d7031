//! The last results of the controller's background tasks.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use flynn_discoverd_client::Client as Discoverd;
use flynn_types::discoverd::{CONTROLLER_SERVICE, Instance, SECRET_META};
use flynn_types::status::StatusBody;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::Report;
use crate::lifecycle::QUERY_TIMEOUT;

/// Tasks fail for a while during every failover and update, and then recover by themselves.
const WARNING_DELAY: TimeDelta = TimeDelta::minutes(10);

/// One task of one controller, from the JSON of a `flynn_background::TaskStatus`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct TaskRow {
    name: String,
    is_running: bool,
    finished_at: Option<DateTime<Utc>>,
    runs_elsewhere: bool,
    error: Option<String>,
    failing_since: Option<DateTime<Utc>>,
}

#[derive(Deserialize)]
struct ControllerStatus {
    detail: Detail,
}

#[derive(Deserialize)]
struct Detail {
    tasks: Vec<TaskRow>,
}

/// Asks every controller, because each one knows only its own results. Other parts of the report name a controller that is down.
pub(super) async fn read(discoverd: &Discoverd) -> Vec<TaskRow> {
    let asking = async {
        let controllers = discoverd.instances(CONTROLLER_SERVICE).await.unwrap_or_default();
        join_all(controllers.iter().map(ask)).await
    };
    let answers = tokio::time::timeout(QUERY_TIMEOUT * 2, asking).await.unwrap_or_default();
    answers.into_iter().flatten().flatten().collect()
}

async fn ask(controller: &Instance) -> Option<Vec<TaskRow>> {
    let client = flynn_http::Client::new(&format!("http://{}", controller.addr))
        .with_basic_auth(controller.meta.get(SECRET_META)?)
        .with_connect_retry_timeout(Duration::ZERO)
        .with_timeout(QUERY_TIMEOUT);
    let status: StatusBody<ControllerStatus> = client.get_json("/.well-known/status?tasks=true").await.ok()?;
    Some(status.data.detail.tasks)
}

impl Report {
    /// Keeps one row for each task: a failure before a success, and the controller that does the work before the others.
    pub(super) fn add_tasks(&mut self, mut rows: Vec<TaskRow>, now: DateTime<Utc>) {
        rows.sort_by_key(|row| (row.error.is_some(), !row.runs_elsewhere, row.finished_at));
        let mut by_name = BTreeMap::new();
        for row in rows {
            by_name.insert(row.name.clone(), row);
        }

        for row in by_name.into_values() {
            if let Some(since) = row.failing_since.filter(|since| now - *since >= WARNING_DELAY) {
                let since = since.format("%Y-%m-%d %H:%M");
                let problem = format!("the controller's task {} has been failing since {since} UTC", row.name);
                self.warn(problem, "remove the cause that is shown above; flynn -a controller log has more");
            }
            self.tasks.push(row);
        }
    }

    pub(super) fn write_tasks(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.tasks.is_empty() {
            return Ok(());
        }

        let working = self.tasks.iter().filter(|task| task.error.is_none()).count();
        writeln!(f, "Background tasks: {working} of {} work", self.tasks.len())?;
        for task in &self.tasks {
            if let Some(error) = &task.error {
                // The error may quote a server that is not ours.
                writeln!(f, "  {}: {:.300}", task.name, error.replace(char::is_control, " "))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Two controllers answer, and the task `backups` of the first one has been failing for this long.
    fn report_after(minutes: i64) -> Report {
        let rows = json!([
            { "name": "backups", "error": "no host\nanswers", "failing_since": DateTime::UNIX_EPOCH },
            { "name": "builds" },
            { "name": "backups", "runs_elsewhere": true },
            { "name": "builds" },
        ]);
        let mut report = Report::default();
        report.add_tasks(serde_json::from_value(rows).unwrap(), DateTime::UNIX_EPOCH + TimeDelta::minutes(minutes));
        report
    }

    #[test]
    fn the_failure_of_any_controller_is_shown() {
        let text = report_after(1).to_string();
        assert!(text.contains("Background tasks: 1 of 2 work\n  backups: no host answers\n"), "{text}");
    }

    #[test]
    fn only_a_lasting_failure_is_a_warning() {
        assert!(report_after(9).warnings.is_empty());
        assert!(report_after(10).warnings[0].problem.contains("task backups has been failing since 1970-01-01"));
    }
}
