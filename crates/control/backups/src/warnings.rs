//! The alarms about backups. They follow from the records alone, so they also come when the task that makes backups hangs.

use std::collections::BTreeMap;

use chrono::{DateTime, TimeDelta, Utc};
use flynn_backup_plan::copies::interim::History;
use flynn_store as store;
use flynn_store::Result;
use flynn_types::backup::{BackupState, StoredBackup};
use flynn_types::notification::Topic;
use flynn_types::report::Warning;
use sqlx::PgConnection;

use crate::queries::Plan;
use crate::schedule::next_time;
use crate::{archived_log, copies, interim, logged_databases, replay_proof};

/// Pieces come every 30 seconds, and a failover takes about a minute.
const MAX_LOG_AGE: TimeDelta = TimeDelta::minutes(10);
/// The first base copy of a large server takes a while.
const FIRST_BASE_GRACE: TimeDelta = TimeDelta::hours(1);

/// The state of one server's archive.
struct LogState {
    server: String,
    /// The creation of the server's first database, or the last change of the backups' settings if that is later.
    expected_since: DateTime<Utc>,
    newest_time: Option<DateTime<Utc>>,
    /// The error of the archiver, if that has lasted.
    error: Option<String>,
}

fn warning(topic: Topic, subject: &str, problem: String, remedy: &str) -> Warning {
    Warning { problem, remedy: remedy.to_owned(), topic: Some(topic), subject: subject.to_owned() }
}

pub(crate) async fn warnings(sql: &mut PgConnection, plan: &Plan, backups: &[StoredBackup]) -> Result<Vec<Warning>> {
    let mut warnings = Vec::from_iter(of_schedule(plan, backups, Utc::now()));
    for (description, reason) in copies::problems(sql).await? {
        // These have no topic, because notifications report each of them as a problem of its app.
        let problem = format!("the last backup of {description} is not good: {reason}");
        let remedy = "remove the cause, and type flynn backup run".to_owned();
        warnings.push(Warning { problem, remedy, ..Warning::default() });
    }
    let interim_history = History::new(&plan.settings, backups, interim::list(sql).await?);
    if let Some(reason) = interim_history.as_ref().and_then(History::failure) {
        let problem = format!("the platform's changes since the last backup are not saved: {reason}");
        warnings.push(warning(Topic::NoBackup, "interim", problem, "remove the cause, and type flynn backup run"));
    }
    if plan.settings.destination.is_some() {
        warnings.extend(of_logs(sql, plan).await?);
    }
    warnings.extend(crate::log_gaps::warnings(sql).await?);
    for (description, losses) in store::deleted::recent_early_purges(sql).await? {
        let problem = format!("the deleted {description} was purged early, because a disk was nine tenths full");
        let remedy = format!("enlarge the disk; only backups have that data now. {losses}");
        warnings.push(warning(Topic::DiskFilling, &description, problem, remedy.trim_end_matches([' ', '.'])));
    }
    Ok(warnings)
}

async fn of_logs(sql: &mut PgConnection, plan: &Plan) -> Result<Vec<Warning>> {
    let mut failures = BTreeMap::from_iter(archived_log::lasting_failures(sql).await?);
    let mut first_databases = BTreeMap::new();
    for database in logged_databases::list(sql).await? {
        first_databases.entry(database.server).or_insert(database.created_at);
    }

    let mut warnings = Vec::new();
    for (server, created_at) in first_databases {
        let ranges = archived_log::ranges(sql, &server, DateTime::UNIX_EPOCH).await?;
        let state = LogState {
            expected_since: created_at.max(plan.expected_since),
            newest_time: ranges.last().and_then(|range| range.to.0),
            error: failures.remove(&server),
            server,
        };
        warnings.extend(of_log(&state, Utc::now()));
    }

    for history in replay_proof::histories(sql).await?.into_iter().filter(|it| !it.error.is_empty()) {
        let problem = format!("the archived log of {} has failed its trial replay: {}", history.server, history.error);
        let subject = format!("{}/replay", history.server);
        warnings.push(warning(Topic::NoBackup, &subject, problem, "remove the cause, and type flynn backup run"));
    }
    Ok(warnings)
}

/// An archiver that hangs, or a base copy that never ends, reports no error. The age of the newest time shows both.
fn of_log(state: &LogState, now: DateTime<Utc>) -> Option<Warning> {
    let (deadline, reach) = match state.newest_time {
        Some(time) => {
            (time + MAX_LOG_AGE, format!("the newest time that can be restored is {} UTC", time.format("%F %T")))
        }
        None => (state.expected_since + FIRST_BASE_GRACE, "no time can be restored yet".to_owned()),
    };

    let (problem, remedy) = match &state.error {
        Some(error) => (format!("{reach}: {error}"), "check the destination that flynn backup shows"),
        None if now > deadline => {
            (reach, "wait if a large server is being copied, or look into flynn -a controller log")
        }
        None => return None,
    };
    let problem = format!("the log of {} is not being archived, and {problem}", state.server);
    Some(warning(Topic::NoBackup, &state.server, problem, remedy))
}

fn of_schedule(plan: &Plan, backups: &[StoredBackup], now: DateTime<Utc>) -> Option<Warning> {
    let last_good = backups.iter().find(|it| it.state == BackupState::Good).and_then(|it| it.created_at.0);
    let due = next_time(&plan.settings, last_good.unwrap_or_default().max(plan.expected_since)).ok()??;
    let grace = (next_time(&plan.settings, due).ok()?? - due).clamp(TimeDelta::hours(1), TimeDelta::hours(12));

    let problem = match backups.iter().find(|it| it.state.is_final()).filter(|it| it.state != BackupState::Good) {
        Some(last) => format!("the last backup is not good ({}): {}", last.state, last.error),
        None if now > due + grace => format!("the backup of {} UTC is overdue", due.format("%F %R")),
        None => return None,
    };
    let remedy = match plan.settings.destination {
        Some(_) => "remove the cause, and type flynn backup run",
        None => "remove the cause or set a destination, and type flynn backup run",
    };
    Some(warning(Topic::NoBackup, "schedule", problem, remedy))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_stops_growing_raises_the_alarm_without_any_error() {
        let noon: DateTime<Utc> = "2026-12-28T12:00:00Z".parse().unwrap();
        for (newest_time, quiet, late, text) in [
            (Some(noon), 10, 11, "the newest time that can be restored is 2026-12-28 12:00:00 UTC"),
            (None, 60, 61, "no time can be restored yet"),
        ] {
            let state = LogState { server: "postgres".to_owned(), expected_since: noon, newest_time, error: None };
            assert_eq!(of_log(&state, noon + TimeDelta::minutes(quiet)), None);

            let warning = of_log(&state, noon + TimeDelta::minutes(late)).unwrap();
            assert_eq!(warning.problem, format!("the log of postgres is not being archived, and {text}"));
        }
    }

    #[test]
    fn a_backup_that_hangs_or_never_starts_raises_the_alarm() {
        let night: DateTime<Utc> = "2026-12-28T03:00:05Z".parse().unwrap();
        let plan = Plan { settings: Default::default(), scheduled_after: night, expected_since: night };
        let backup = |state| StoredBackup { state, created_at: night.into(), ..StoredBackup::default() };

        for backups in
            [vec![], vec![backup(BackupState::Good)], vec![backup(BackupState::Writing), backup(BackupState::Good)]]
        {
            assert_eq!(of_schedule(&plan, &backups, night + TimeDelta::hours(35)), None);
            let warning = of_schedule(&plan, &backups, night + TimeDelta::hours(37)).unwrap();
            assert_eq!(warning.problem, "the backup of 2026-12-29 03:00 UTC is overdue");
        }
    }
}
