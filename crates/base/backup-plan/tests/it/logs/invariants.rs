//! The rules of logs. Offered seconds are replayed from the objects in the bucket, and compared with the server's true history.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, TimeDelta, Utc};
use flynn_backup_plan::logs::{Archived, KEPT_TIME, times};
use flynn_types::backup::TimeRange;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::server::{Commit, Object};
use super::{INSTANCE, State};
use crate::world::World;

enum ReplayError {
    MissingObject(String),
    WrongData(&'static str),
}

/// Succeeds if the objects yield exactly the commits before `time`.
fn replay(state: &State, records: &[Archived], time: DateTime<Utc>) -> Result<(), ReplayError> {
    let needed = times::needed_for(records, time).ok_or(ReplayError::WrongData("no records restore it"))?;
    let mut objects = Vec::new();
    for name in needed.iter().map(Archived::object_name) {
        objects.push(state.objects.get(&name).ok_or(ReplayError::MissingObject(name))?);
    }

    let Object::Base(base) = objects[0] else { return Err(ReplayError::WrongData("it has no base copy")) };
    let mut restored: Vec<Commit> = base.clone();
    let (mut reached, mut last_origin) = (needed[0].position as usize, 0);
    for (index, object) in objects[1..].iter().enumerate() {
        let Object::Piece { origin, start, commits } = object else { unreachable!("only one object is a base copy") };

        // PostgreSQL writes its pieces into files, where they may overlap. MariaDB joins them.
        let may_overlap = index == 0 || state.server.is_postgres;
        if *start > reached || (*start < reached && !may_overlap) {
            return Err(ReplayError::WrongData("a piece does not follow the one before"));
        }
        restored.extend(commits.iter().skip(restored.len() - start));
        (reached, last_origin) = (start + commits.len(), *origin);
    }

    let before_time = |commits: &[Commit]| commits.partition_point(|commit| commit.time < time);
    let expected = &state.server.logs[last_origin];
    let length = before_time(&restored).max(base.len());
    if restored[..length] != expected[..before_time(expected)] {
        return Err(ReplayError::WrongData("it has other writes"));
    }
    Ok(())
}

fn bounds(range: &TimeRange) -> (DateTime<Utc>, DateTime<Utc>) {
    (range.from.0.unwrap(), range.to.0.unwrap())
}

fn ranges_of_records(state: &State) -> Vec<TimeRange> {
    times::ranges(&times::base_copies(&state.records), DateTime::UNIX_EPOCH)
}

/// Reads the newest generation up to its first missing object, as `flynn_destination::log_index` does.
fn read_index(state: &State) -> (Vec<TimeRange>, Vec<Archived>) {
    let Some((generation, _)) = state.index.keys().rfind(|(_, number)| *number == 0) else { return Default::default() };

    let (mut ranges, mut records) = (None, BTreeMap::new());
    for (summary, added) in (0..).map_while(|number| state.index.get(&(generation.clone(), number))) {
        ranges = summary.ranges.get(INSTANCE);
        records.retain(|_, record: &mut &Archived| !record.is_base);
        records.extend(added.iter().map(|record| (record.id, record)));
    }
    (ranges.cloned().unwrap_or_default(), records.into_values().cloned().collect())
}

/// Every second that the controller or the bucket offers restores exactly its writes.
///
/// A loss is noticed only at the next upkeep, and an index that could not be written may offer times that have expired since.
pub(super) fn check_offers(world: &mut World, has_faults: bool) {
    let of_records = (ranges_of_records(&world.logs), world.logs.records.clone());
    if world.logs.first_offered_time.is_none() {
        world.logs.first_offered_time = of_records.0.first().map(|range| bounds(range).0);
    }

    for (source, (ranges, records)) in [("the controller", of_records), ("the index", read_index(&world.logs))] {
        let mut seconds = Vec::new();
        let sample_size = if has_faults { 2 } else { ranges.len() };
        for (from, to) in ranges.sample(&mut world.rng, sample_size).chain(ranges.last()).map(bounds) {
            seconds.extend([
                from,
                to,
                from + TimeDelta::seconds(world.rng.random_range(0..=(to - from).num_seconds())),
            ]);
        }
        if has_faults && source == "the index" {
            seconds.retain(|second| world.now - *second < KEPT_TIME);
        }

        for second in seconds {
            world.logs.replays += 1;
            let problem = match replay(&world.logs, &records, second) {
                Ok(()) => continue,
                Err(ReplayError::MissingObject(name)) if has_faults && world.logs.lost.contains(&name) => continue,
                Err(ReplayError::MissingObject(name)) => format!("{name} is missing"),
                Err(ReplayError::WrongData(text)) => text.to_owned(),
            };
            world.violate(format!("{source} offers {second}, but {problem}"));
        }
    }
}

/// No second of the last week expires, in any series.
pub(super) fn check_forgotten_base(world: &mut World, base: &Archived) {
    // A deposed controller may not know that the log has since caught up with the last base copy of a former primary.
    let is_newest = world.logs.records.iter().all(|it| !it.is_base || it.at < base.at);
    if is_newest && base.origin != world.logs.server.origin_name() {
        return;
    }

    let last_week = |records: &[Archived]| times::ranges(&times::base_copies(records), world.now - KEPT_TIME);
    let before = [&world.logs.records[..], std::slice::from_ref(base)].concat();
    if last_week(&before) != last_week(&world.logs.records) {
        world.violate(format!("a part of the last week expires with {base:?}"));
    }
}

/// Once faults stop, the archive reaches the present, keeps its week, and has no garbage.
pub(super) fn check_settled(world: &mut World, last_activity: DateTime<Utc>) {
    check_offers(world, false);
    let problem = lack(world, last_activity).or_else(|| garbage(&world.logs, last_activity));
    problem.into_iter().for_each(|text| world.violate(text));
}

fn lack(world: &World, last_activity: DateTime<Utc>) -> Option<String> {
    for ranges in [ranges_of_records(&world.logs), read_index(&world.logs).0] {
        let Some((from, _)) = ranges.last().map(bounds).filter(|(_, to)| *to > last_activity) else {
            return Some(format!("the archive has stopped: {ranges:?}"));
        };

        let promised = world.logs.first_offered_time.max(Some(world.now - KEPT_TIME));
        if !world.logs.may_have_gap && Some(from) > promised {
            return Some(format!("the archive has lost a part of the last week: {ranges:?}"));
        }
    }
    None
}

fn garbage(state: &State, last_activity: DateTime<Utc>) -> Option<String> {
    // The object of a base copy that has expired on the last day waits for the next upkeep.
    let mut useful: BTreeSet<_> = state.records.iter().map(Archived::object_name).collect();
    useful
        .extend(state.forgotten_bases.iter().filter(|(_, time)| *time >= last_activity).map(|(name, _)| name.clone()));
    if let Some(name) = state.objects.keys().find(|name| !useful.contains(*name)) {
        return Some(format!("{name} is garbage"));
    }

    // Only one whole base copy is needed for the first second of the week.
    let is_old = |it: &&Archived| it.is_base && it.usable_until.is_none() && last_activity - it.at > KEPT_TIME;
    let series: Vec<_> = state.records.iter().filter(is_old).map(|base| base.series).collect();
    (series.len() > BTreeSet::from_iter(&series).len()).then(|| "old base copies do not expire".to_owned())
}
