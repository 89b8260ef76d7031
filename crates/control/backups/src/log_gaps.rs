//! Explains and reports the gaps of archived logs. A gap lasts from the end of one series to the first base copy of the next.

use chrono::{DateTime, TimeDelta, Utc};
use flynn_store::Result;
use flynn_types::backup::{ArchiveGap, LogMark};
use flynn_types::notification::Topic;
use flynn_types::report::Warning;
use sqlx::PgConnection;

use crate::archived_log::{self, Archived};

/// Long enough for a person who reads the status once a day.
const WARNING_PERIOD: TimeDelta = TimeDelta::days(1);

/// Such an origin is a bare server id of MariaDB, or has the time at which PostgreSQL started.
fn is_of_earlier_release(origin: &str) -> bool {
    origin.parse::<u64>().is_ok() || origin.contains(' ')
}

/// Returns why a primary cannot continue the log after the last piece.
pub(crate) fn reason(last: &Archived, mark: &LogMark) -> &'static str {
    if last.origin != mark.origin && (is_of_earlier_release(&last.origin) || is_of_earlier_release(&mark.origin)) {
        "a server of an earlier release was restarted or replaced"
    } else if last.position >= mark.oldest {
        "the server was upgraded or recovered, and its log does not follow the archived one"
    } else if last.origin == mark.origin {
        "more log waited for the destination than the server could keep"
    } else {
        "the new primary lacked the log that was still waiting for the destination"
    }
}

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
    for (from, to, reason) in rows.bind(instance).bind(since).fetch_all(sql).await? {
        let mut gap = ArchiveGap::default();
        (gap.from, gap.to, gap.reason) = (from.into(), to.map(Into::into), reason);
        gaps.push(gap);
    }
    Ok(gaps)
}

/// Returns a warning for the newest gap of each instance, until a day after the gap's end.
pub(crate) async fn warnings(sql: &mut PgConnection) -> Result<Vec<Warning>> {
    let mut warnings = Vec::new();
    for instance in archived_log::instances(sql).await? {
        let Some(gap) = list(sql, &instance, Utc::now() - WARNING_PERIOD).await?.pop() else { continue };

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

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn each_kind_of_break_has_its_reason() {
        for (former, position, present, words) in [
            ("gtid-7", 99, "gtid-7", "more log waited"),
            ("gtid-7", 99, "gtid-8", "the new primary lacked"),
            ("gtid-7", 150, "gtid-8", "recovered"),
            ("1-1-0", 900, "2-1-0", "upgraded"),
            ("7", 1 << 38, "gtid-8", "earlier release"),
            ("7", 99, "7", "more log waited"),
        ] {
            let (id, at, instance, origin) = (Uuid::nil(), Utc::now(), String::new(), former.to_owned());
            let last = Archived { id, instance, series: id, origin, is_base: false, position, file_start: 0, at };
            let mark = LogMark { origin: present.to_owned(), time: at, position: 200, file_start: 199, oldest: 100 };
            assert!(reason(&last, &mark).contains(words), "{former} to {present}");
        }
    }
}
