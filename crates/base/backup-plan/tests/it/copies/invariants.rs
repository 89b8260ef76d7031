//! The rules of copies. The bucket is read with the functions that a bootstrap uses.

use std::collections::BTreeSet;

use chrono::{DateTime, TimeDelta, Utc};
use flynn_backup_plan::copies::{BackupLocation, FileName, StoredCopy, is_unwanted};
use flynn_destination::copies::choose;
use flynn_destination::names;
use flynn_types::backup::{CopyState, ItemKind};

use super::state::{File, FileKey, Health, key_of};
use crate::world::{MAX_LAG_MS, WRITER, World};

/// A controller may not know yet what has happened this recently.
const RACE_WINDOW: TimeDelta = TimeDelta::milliseconds(5 * MAX_LAG_MS);

fn bucket_of(world: &World) -> Option<String> {
    Some(world.copies.settings.destination.as_ref()?.url.clone())
}

/// The bucket alone offers no inexact copy as a usable one, and no platform that does not restore.
pub(super) fn check_bucket(world: &mut World) {
    let Some(url) = bucket_of(world) else { return };
    let state = &world.copies;

    let mut violation = None;
    for ((_, name), file) in state.files.iter().filter(|(_, file)| matches!(file, File::Inexact | File::Corrupt)) {
        let has_mark = |suffix| {
            let mark = name.replace(".tar.age", suffix);
            state.lost.contains_key(&mark) || state.files.contains_key(&(url.clone(), mark))
        };
        if *file == File::Inexact && !has_mark(".unproven") {
            violation = Some(format!("the bucket offers the inexact {name}"));
        } else if has_mark(".good") {
            violation = Some(format!("the corrupt {name} is called good"));
        }
    }
    violation.into_iter().for_each(|text| world.violate(text));
}

/// The plan deletes only files that it has a record of, because a cluster that was restored from a snapshot of its disks lacks
/// the records of its newest backups. It therefore leaves two rare kinds of files behind.
pub(super) fn note_known_garbage(world: &mut World, (place, name): &FileKey) {
    let state = &mut world.copies;

    // An audit replaces a mark just after expiry has deleted the copy.
    let file = name.replace(".unproven", ".tar.age").replace(".good", ".tar.age");
    let is_stray_mark =
        file != *name && state.written.contains(&file) && !state.files.contains_key(&(place.clone(), file));

    // A deposed controller writes for a backup that was requested more than a day ago.
    let day_ago = (world.now - TimeDelta::days(1)).format("%F_%H%M%S").to_string();
    let is_very_late = name.rsplit('/').next() < Some(&day_ago);

    if is_stray_mark || is_very_late {
        state.known_garbage.insert(name.clone());
    }
}

/// A new state says the truth about the file.
pub(super) fn check_record(world: &mut World, copy: &StoredCopy) {
    let (name, state) = (copy.file_name().in_bucket(), copy.summary.state);
    match world.copies.file_of(copy) {
        None if state.is_usable() && !world.copies.lost.contains_key(&name) => {
            world.violate(format!("the {state} copy {name} has no file"));
        }
        Some(file)
            if (state == CopyState::Good && file != File::Exact) || (state.is_usable() && file == File::Inexact) =>
        {
            world.violate(format!("the {file:?} copy {name} is called {state}"));
        }
        _ => {}
    }
}

/// The last good copy of an item is never deleted while the item exists.
pub(super) fn check_deletion(world: &mut World, key: &FileKey) {
    let state = &world.copies;
    let mut good = state.list_copies();
    good.retain(|copy| copy.summary.state == CopyState::Good);
    let Some(deleted) = good.iter().find(|copy| copy.file_name().in_bucket() == key.1) else { return };

    let item = state.item(&deleted.summary.item);
    let is_recent = |time: DateTime<Utc>| world.now - time < RACE_WINDOW;
    let has_other = state.list_copies().iter().filter(|copy| copy.summary.item == item.listed.id).any(|copy| {
        let name = copy.file_name().in_bucket();
        let is_there = copy.summary.state == CopyState::Good && state.file_of(copy).is_some();
        name != key.1 && (is_there || state.lost.get(&name).copied().is_some_and(is_recent))
    });

    if item.is_present && !is_recent(item.changed_at) && !has_other {
        world.violate(format!("the last good copy {} is deleted", key.1));
    }
}

/// Unless the cluster itself had trouble, every healthy item has a good copy, whatever the other items do.
pub(super) fn check_ended_backup(world: &mut World, id: &str) {
    let state = &world.copies;
    let record = state.backups.iter().find(|it| it.backup.id == id).expect("it has just ended").clone();
    let started_at = record.backup.created_at.0.expect("it was requested");
    let mut copies = state.list_copies();
    copies.retain(|copy| copy.summary.backup == id);

    let mut victims = Vec::new();
    for item in state.items.iter().filter(|item| item.is_present && !is_unwanted(&item.listed, record.options)) {
        let is_good = copies.iter().any(|it| it.summary.item == item.listed.id && it.summary.state == CopyState::Good);
        if !is_good && item.health == Health::Fine && item.changed_at < started_at {
            victims.push(item.listed.id.clone());
        }
    }

    let has_failure = copies.iter().any(|copy| copy.summary.state != CopyState::Good);
    if started_at > world.disturbed_until {
        world.copies.isolated_failures += usize::from(has_failure);
        if !victims.is_empty() {
            world.violate(format!("in the backup {id}, {victims:?} suffers from another item"));
        }
    }
    if let Some(platform) = copies.iter().find(|copy| copy.summary.kind == ItemKind::Platform) {
        check_record(world, platform);
    }
}

/// The copies that an audit must check.
pub(super) struct BeforeAudit {
    time: DateTime<Utc>,
    copies: Vec<StoredCopy>,
}

impl BeforeAudit {
    pub(super) fn of(world: &World) -> Self {
        Self { time: world.now, copies: world.copies.list_copies() }
    }

    /// Every lost file is noticed, and the marks in the bucket say the same as the records.
    pub(super) fn check(self, world: &mut World) {
        if self.time < world.disturbed_until {
            return;
        }
        let present = world.copies.list_copies();

        for copy in self.copies.iter().filter(|copy| copy.summary.state.has_data()) {
            let (name, mark) = (copy.file_name().in_bucket(), copy.file_name().mark());
            let is_offered = |it: &StoredCopy| it.summary.state.has_data() && it.file_name().in_bucket() == name;
            if world.copies.lost.contains_key(&name) && present.iter().any(is_offered) {
                world.violate(format!("the lost {name} is offered after an audit"));
            }

            let Some(BackupLocation::Bucket(destination)) = &copy.place else { continue };
            let marked_state = if copy.has_own_file { CopyState::Unproven } else { CopyState::Good };
            let has_mark = world.copies.files.contains_key(&(destination.url.clone(), mark));
            if copy.summary.state == marked_state && world.copies.file_of(copy).is_some() && !has_mark {
                world.violate(format!("{name} lacks its mark after an audit"));
            }
        }
    }
}

/// Once faults stop, every task ends, every item has a new good copy, and no garbage remains.
pub(super) fn check_settled(world: &mut World) {
    let problem = unfinished_work(world).or_else(|| garbage(world)).or_else(|| stale_item(world));
    problem.into_iter().for_each(|text| world.violate(text));
}

fn unfinished_work(world: &World) -> Option<String> {
    for copy in world.copies.list_copies() {
        let (name, state) = (copy.file_name().in_bucket(), copy.summary.state);
        if state == CopyState::Writing || (state == CopyState::Stored && copy.summary.error.is_empty()) {
            return Some(format!("the work on {name} never ends"));
        }
        if state.has_data() && world.copies.file_of(&copy).is_none() {
            return Some(format!("the {state} copy {name} has no file"));
        }
    }
    None
}

fn garbage(world: &World) -> Option<String> {
    let state = &world.copies;
    let copies = state.list_copies();

    let mut useful = BTreeSet::new();
    let mut add = |place: &BackupLocation, name: FileName<'_>| {
        useful.extend([key_of(place, name), (place.name().to_owned(), name.mark())]);
    };
    for copy in copies.iter().filter(|copy| copy.summary.state != CopyState::Failed) {
        copy.place.iter().for_each(|place| add(place, copy.file_name()));
    }
    if let Some(place) = state.settings.destination.clone().map(BackupLocation::Bucket) {
        state.interim_copies.iter().filter(|it| it.is_good).for_each(|it| add(&place, FileName::of_backup(&it.id)));
    }
    if let Some(key) = state.files.keys().find(|key| !useful.contains(*key) && !state.known_garbage.contains(&key.1)) {
        return Some(format!("{key:?} is garbage"));
    }

    // Hosts keep three copies, and a bucket also keeps those of the last day.
    let limit = 3.max(state.settings.keep_daily + state.settings.keep_weekly + state.settings.keep_monthly + 2);
    let count = |id: &str| copies.iter().filter(|copy| copy.summary.item == id).count();
    let crowded = state.present_items().find(|item| count(&item.listed.id) > usize::from(limit))?;
    Some(format!("the copies of {} do not expire", crowded.listed.id))
}

fn stale_item(world: &World) -> Option<String> {
    let state = &world.copies;
    let Some(last) = state.backups.iter().find(|it| it.backup.created_at.0 > Some(world.now - TimeDelta::days(1)))
    else {
        return Some("the backups have stopped".to_owned());
    };
    let (id, place) = (&last.backup.id, last.place.as_ref()?);

    let listing = state.listing(place.name());
    if bucket_of(world).is_some() && !names::good_backups(&listing).contains(id) {
        return Some(format!("a bootstrap does not find the backup {id}"));
    }
    for item in state.present_items() {
        let chosen = choose(names::candidates(&listing, WRITER, &item.listed.id), None);
        let file = state.files.get(&key_of(place, FileName::of_copy(id, &item.listed.id)));
        if chosen.is_none_or(|it| it.backup != *id) || file != Some(&File::Exact) {
            return Some(format!("a bootstrap does not get the last writes of {}", item.listed.id));
        }
    }
    None
}
