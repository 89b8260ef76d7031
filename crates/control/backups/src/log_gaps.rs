//! Reports the gaps of archived logs. A gap lasts from the end of one series to the first base copy of the next, or
//! from an object that has vanished to the next base copy.

use chrono::{DateTime, TimeDelta, Utc};
use flynn_backup_plan::logs::KEPT_TIME;
use flynn_backup_plan::logs::gaps::{LOST_OBJECT, with_lost_times};
use flynn_store::Result;
use flynn_types::backup::ArchiveGap;
use flynn_types::notification::Topic;
use flynn_types::report::Warning;
use sqlx::PgConnection;

use crate::{archived_log, logged_databases};

/// Long enough for a person who reads the status once a day.
const WARNING_PERIOD: TimeDelta = TimeDelta::days(1);

/// Returns the gaps that end after `since`, oldest first. Series that ended before their first base copy join one gap.
pub(crate) async fn list(sql: &mut PgConnection, instance: &str, since: DateTime<Utc>) -> Result<Vec<ArchiveGap>> {
    let rows = sqlx::query_as::<_, (DateTime<Utc>, Option<DateTime<Utc>>, String)>(
        "SELECT DISTINCT ON (last) date_trunc('second', gap_from), last, gap_reason FROM (
            SELECT gap_from, gap_reason, (
                SELECT date_trunc('second', min(at)) + '1 s' FROM archived_logs base
                WHERE instance = $1 AND is_base AND at > gap.gap_from
                  AND EXISTS (SELECT FROM archived_logs WHERE series = base.series AND NOT is_base AND at >= base.at)
            ) AS last
            FROM archived_logs gap WHERE instance = $1 AND gap_from IS NOT NULL
         ) gaps WHERE last IS NULL OR last > $2 ORDER BY last, gap_from",
    );

    let mut gaps = Vec::new();
    for (from, to, reason) in rows.bind(instance).bind(since).fetch_all(&mut *sql).await? {
        let mut gap = ArchiveGap::default();
        (gap.from, gap.to, gap.reason) = (from.into(), to.map(Into::into), reason);
        gaps.push(gap);
    }
    Ok(with_lost_times(gaps, &archived_log::base_copies(sql, instance).await?, since))
}

/// Returns a warning for the newest gap of each instance, until a day after the gap's end.
///
/// An object may vanish days after its time, so that gap counts for as long as the archive should cover it.
pub(crate) async fn warnings(sql: &mut PgConnection) -> Result<Vec<Warning>> {
    let mut warnings = Vec::new();
    for instance in logged_databases::servers(sql).await? {
        let mut gaps = list(sql, &instance, Utc::now() - KEPT_TIME).await?;
        let recent = Some(Utc::now() - WARNING_PERIOD);
        gaps.retain(|gap| gap.reason == LOST_OBJECT || gap.to.is_none_or(|to| to.0 > recent));
        let Some(gap) = gaps.pop() else { continue };

        let end = gap.to.map_or("its next full copy".to_owned(), |to| to.to_string());
        warnings.push(Warning {
            problem: format!("the archived log of {instance} has a gap from {} to {end}: {}", gap.from, gap.reason),
            remedy: "the archive starts again by itself; for a time in the gap, restore an earlier time or a backup"
                .to_owned(),
            topic: Some(Topic::NoBackup),
            subject: format!("gap of {instance}"),
        });
    }
    Ok(warnings)
}
