//! Reads the schedule of backups.

use chrono::{DateTime, Utc};
use flynn_core::schedule_times::Times;
use flynn_store::{Result, invalid};
use flynn_types::backup::{BackupSettings, SCHEDULE_OFF};
use flynn_types::controller::Schedule;

/// Returns `None` if backups are off.
pub(crate) fn next_time(settings: &BackupSettings, after: DateTime<Utc>) -> Result<Option<DateTime<Utc>>> {
    if settings.schedule == SCHEDULE_OFF {
        return Ok(None);
    }
    let schedule = Schedule {
        expression: settings.schedule.clone(),
        time_zone: settings.time_zone.clone(),
        ..Schedule::default()
    };
    let next = Times::of(&schedule)?.next_after(after);
    next.map(Some).ok_or_else(|| invalid("", format!("the time {:?} never comes", settings.schedule)))
}
