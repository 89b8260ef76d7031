//! The alarms about backups. They follow from the records alone, so they also come when the task that makes backups hangs.

use chrono::{DateTime, TimeDelta, Utc};
use flynn_store as store;
use flynn_store::Result;
use flynn_types::backup::{BackupState, StoredBackup};
use flynn_types::notification::Topic;
use flynn_types::report::Warning;
use sqlx::PgConnection;

use crate::queries::Plan;
use crate::schedule::next_time;
use crate::{archived_log, copies};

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
    for (instance, error) in archived_log::lasting_failures(sql).await? {
        let problem = format!("the log of {instance} is not being archived: {error}");
        warnings.push(warning(Topic::NoBackup, &instance, problem, "check the destination that flynn backup shows"));
    }
    for description in store::deleted::recent_early_purges(sql).await? {
        let problem = format!("the deleted {description} was purged early, because a disk was nine tenths full");
        warnings.push(warning(
            Topic::DiskFilling,
            &description,
            problem,
            "enlarge the disk; only backups have that data now",
        ));
    }
    Ok(warnings)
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
