//! Decides to which time each database and volume of a lost cluster goes back. Pure.

use std::collections::BTreeMap;

use chrono::{DateTime, TimeDelta, Utc};
use flynn_destination::log_index::Summary;
use flynn_destination::names;
use flynn_destination::restore_point::PlatformCopy;
use flynn_types::backup::{Contents, TimeRange};
use flynn_types::engine::{Engine, PLATFORM_SERVER, TenantId};
use flynn_types::time::GoTime;
use serde::{Deserialize, Serialize};

/// The time of a copy is rounded down to a second, and its dump takes its snapshot a moment after that time.
const SNAPSHOT_MARGIN: TimeDelta = TimeDelta::seconds(3);
const UNLOGGED_TABLES: &str = "a replay leaves PostgreSQL's unlogged tables empty: to get their rows, \
    restore a backup with --backup-id, or name the resources in SKIP_REPLAYS";

/// The choice that a resumed bootstrap keeps.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RestorePoint {
    pub(crate) platform: PlatformCopy,
    /// `None` stands for the end of each log.
    pub(crate) time: Option<DateTime<Utc>>,
}

impl RestorePoint {
    pub(crate) fn writer(&self) -> &str {
        names::writer_of(&self.platform.id)
    }
}

#[derive(Debug)]
pub(crate) struct RestorePlan {
    pub(crate) point: RestorePoint,
    /// The databases that replay a log, by its server and the time. All others get their copies.
    pub(crate) replays: BTreeMap<(String, DateTime<Utc>), Vec<Item>>,
    /// Describes the plan for the operator.
    pub(crate) lines: Vec<String>,
}

/// A database or a volume.
#[derive(Clone, Debug, Default)]
pub(crate) struct Item {
    pub(crate) id: String,
    pub(crate) description: String,
    /// `None` if it has no copy.
    pub(crate) copied_at: Option<DateTime<Utc>>,
    /// `None` if its kind has no log.
    server: Option<String>,
    /// Is known only for a database without a copy.
    created_at: Option<DateTime<Utc>>,
}

impl RestorePlan {
    /// `copy_times` has the items that the platform's copy lists. The others in the contents are part of that copy.
    pub(crate) fn new(
        point: RestorePoint,
        contents: &Contents,
        copy_times: &BTreeMap<String, Option<DateTime<Utc>>>,
        summary: &Summary,
    ) -> Self {
        let mut lines = vec![format!("the platform gets its copy of {}", GoTime::from(point.platform.time))];
        let mut items =
            items_with_copies(contents, |id| copy_times.get(id).copied().unwrap_or(Some(point.platform.time)));

        for database in &summary.databases {
            let existed = point.time.is_none_or(|time| database.created_at < time);
            if copy_times.get(&database.resource) == Some(&None) {
                items.push(Item {
                    id: database.resource.clone(),
                    description: database.description.clone(),
                    copied_at: None,
                    server: Some(database.server.clone()),
                    created_at: Some(database.created_at),
                });
            } else if existed && items.iter().all(|item| item.id != database.resource) {
                lines
                    .push(format!("{} does not come back, because the platform's copy lacks it", database.description));
            }
        }

        let mut replays: BTreeMap<_, Vec<Item>> = BTreeMap::new();
        for item in items {
            let ranges = item.server.as_ref().and_then(|server| summary.ranges.get(server));
            let replay_time = ranges.and_then(|ranges| item.replay_time(ranges, point.time));
            lines.push(item.describe(replay_time, point.time));

            if let Some(replay) = item.server.clone().zip(replay_time) {
                replays.entry(replay).or_default().push(item);
            }
        }

        if replays.keys().any(|(server, _)| server.contains(Engine::POSTGRES.process)) {
            lines.push(UNLOGGED_TABLES.to_owned());
        }
        Self { point, replays, lines }
    }
}

fn items_with_copies(contents: &Contents, time_of: impl Fn(&str) -> Option<DateTime<Utc>>) -> Vec<Item> {
    let mut items = Vec::new();
    for saved in &contents.databases {
        let instance = TenantId::parse(&saved.external_id).map(|id| id.instance);
        let engine = instance.map_or(&Engine::POSTGRES, |instance| instance.engine);
        let server = instance.map_or(PLATFORM_SERVER.to_owned(), |instance| instance.to_string());
        items.push(Item {
            id: saved.resource.clone(),
            description: format!("the {} resource {} of {}", engine.provider, saved.resource, saved.app),
            copied_at: time_of(&saved.resource),
            server: [&Engine::POSTGRES, &Engine::MARIADB].contains(&engine).then_some(server),
            created_at: None,
        });
    }

    for saved in &contents.volumes {
        let description = format!("the volume {} at {}", saved.id, saved.path);
        items.push(Item { id: saved.id.clone(), description, copied_at: time_of(&saved.id), ..Item::default() });
    }
    items
}

impl Item {
    /// Returns `None` unless the log comes closer to the target than the copy does.
    fn replay_time(&self, ranges: &[TimeRange], target: Option<DateTime<Utc>>) -> Option<DateTime<Utc>> {
        let limit = target.unwrap_or(DateTime::<Utc>::MAX_UTC);
        let end = ranges.iter().filter(|range| range.from.0 <= Some(limit)).filter_map(|range| range.to.0).max()?;
        let time = end.min(limit);

        let is_closer = match self.copied_at {
            Some(copied_at) => time == limit || time > copied_at + SNAPSHOT_MARGIN,
            None => self.created_at < Some(time),
        };
        is_closer.then_some(time)
    }

    fn describe(&self, replay_time: Option<DateTime<Utc>>, target: Option<DateTime<Utc>>) -> String {
        let outcome = match (replay_time, self.copied_at) {
            (Some(time), _) => format!("replays its log up to {}", GoTime::from(time)),
            (None, Some(time)) if target.is_some_and(|target| time >= target) => {
                format!("gets its later copy of {}, because it has no earlier one", GoTime::from(time))
            }
            (None, Some(time)) => format!("gets its copy of {}", GoTime::from(time)),
            (None, None) => "has neither a copy nor a log".to_owned(),
        };

        match target.filter(|_| self.server.is_some() && replay_time != target) {
            Some(target) => format!("{} cannot reach {}, and {outcome}", self.description, GoTime::from(target)),
            None => format!("{} {outcome}", self.description),
        }
    }
}

/// Fails with the times that exist, unless some log has this one.
pub(crate) fn check_time(summary: &Summary, time: DateTime<Utc>) -> Result<(), String> {
    if summary.ranges.values().flatten().any(|range| (range.from.0..=range.to.0).contains(&Some(time))) {
        return Ok(());
    }

    let time = GoTime::from(time);
    if summary.ranges.is_empty() {
        return Err(format!(
            "{time} cannot be restored, because the destination has no index of archived logs: \
             leave --at out, and choose a backup with --backup-id"
        ));
    }
    let mut text = format!("{time} cannot be restored. The archived logs have these times:");
    for (server, ranges) in &summary.ranges {
        text.extend(ranges.iter().map(|range| format!("\n  {server}: {} to {}", range.from, range.to)));
    }
    Err(text)
}

#[cfg(test)]
mod tests {
    use flynn_destination::log_index::LoggedDatabase;
    use flynn_types::backup::SavedDatabase;

    use super::*;

    const SERVER: &str = "flynn-postgres-17";

    fn hour(hours: i64) -> DateTime<Utc> {
        DateTime::UNIX_EPOCH + TimeDelta::hours(hours)
    }

    /// The log has the hours from 2 to 6, and from 10 to 14.
    fn summary() -> Summary {
        let ranges = [(2, 6), (10, 14)].map(|(from, to)| TimeRange { from: hour(from).into(), to: hour(to).into() });
        Summary { ranges: BTreeMap::from([(SERVER.to_owned(), ranges.to_vec())]), databases: Vec::new() }
    }

    fn point(target: Option<i64>) -> RestorePoint {
        RestorePoint { platform: PlatformCopy { id: "1-a".to_owned(), time: hour(1) }, time: target.map(hour) }
    }

    /// Returns the plan's line about one database, without the dates.
    fn line(server: &str, copied_at: i64, target: Option<i64>) -> String {
        let external_id = format!("/instances/{server}/user:name");
        let saved =
            SavedDatabase { resource: "db".into(), external_id, app: "shop".into(), ..SavedDatabase::default() };
        let contents = Contents { databases: vec![saved], ..Contents::default() };
        let times = BTreeMap::from([("db".to_owned(), Some(hour(copied_at)))]);

        let plan = RestorePlan::new(point(target), &contents, &times, &summary());
        assert_eq!(plan.replays.len(), plan.lines[1].matches("replays").count());
        plan.lines[1].split_once("of shop ").unwrap().1.replace("1970-01-01T", "").replace(":00:00Z", "")
    }

    #[test]
    fn a_database_comes_as_close_to_the_time_as_its_log_or_its_copy_allows() {
        for (server, copied_at, target, expected) in [
            (SERVER, 3, None, "replays its log up to 14"),
            (SERVER, 15, None, "gets its copy of 15"),
            (SERVER, 3, Some(5), "replays its log up to 05"),
            (SERVER, 12, Some(5), "replays its log up to 05"),
            (SERVER, 3, Some(8), "cannot reach 08, and replays its log up to 06"),
            (SERVER, 7, Some(8), "cannot reach 08, and gets its copy of 07"),
            ("flynn-postgres-17-0a1b2c3d", 3, Some(5), "cannot reach 05, and gets its copy of 03"),
            ("flynn-valkey-8-0a1b2c3d", 3, Some(5), "gets its copy of 03"),
            ("flynn-valkey-8-0a1b2c3d", 6, Some(5), "gets its later copy of 06, because it has no earlier one"),
        ] {
            assert_eq!(line(server, copied_at, target), expected);
        }
    }

    #[test]
    fn a_database_without_a_copy_replays_its_log_and_one_that_the_platform_lacks_is_named() {
        let mut summary = summary();
        for (name, created_at) in [("uncopied", 0), ("unknown", 3), ("future", 6)] {
            let (resource, server, description) = (name.to_owned(), SERVER.to_owned(), name.to_owned());
            summary.databases.push(LoggedDatabase { resource, server, description, created_at: hour(created_at) });
        }

        let times = BTreeMap::from([("uncopied".to_owned(), None)]);
        let plan = RestorePlan::new(point(Some(5)), &Contents::default(), &times, &summary);
        let expected = [
            "unknown does not come back, because the platform's copy lacks it",
            "uncopied replays its log up to 1970-01-01T05:00:00Z",
            UNLOGGED_TABLES,
        ];
        assert_eq!(plan.lines[1..], expected);
    }

    #[test]
    fn a_time_in_a_gap_or_after_the_end_is_refused_with_the_times_that_exist() {
        assert_eq!(check_time(&summary(), hour(6)), Ok(()));
        for time in [1, 8, 15] {
            let text = check_time(&summary(), hour(time)).unwrap_err();
            assert!(text.ends_with("flynn-postgres-17: 1970-01-01T10:00:00Z to 1970-01-01T14:00:00Z"), "{text}");
        }
    }
}
