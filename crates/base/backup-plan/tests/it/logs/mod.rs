//! A history of one server whose log is archived, while apps write and the primary changes.

mod effects;
mod invariants;
mod server;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Result;

use chrono::{DateTime, TimeDelta, Utc};
use flynn_backup_plan::Clock as _;
use flynn_backup_plan::logs::index::{Generation, Step, next_step};
use flynn_backup_plan::logs::{Archived, Archiver, Upkeep, times};
use flynn_destination::log_index::{Summary, generation_id};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join4};
use rand::RngExt as _;
use rand::seq::IteratorRandom as _;

use self::server::{Object, Server};
use crate::controller::{Controller, Simulation};
use crate::runs::{self, Violation};
use crate::world::{Fault, Mutation, Part, Rhythm, WRITER, World, start_time};

const INSTANCE: &str = "db";
const RHYTHM: Rhythm = Rhythm { period: TimeDelta::days(1), active: TimeDelta::minutes(24) };
/// Base copies and pieces expire after a week.
const FAULTY_TIME: TimeDelta = TimeDelta::days(12);
/// A loss is noticed, a new series starts, and its predecessor's garbage is deleted, each on a day of its own.
const HEALING_TIME: TimeDelta = TimeDelta::hours(3 * 24 + 6);
const PIECE_INTERVAL: TimeDelta = TimeDelta::minutes(2);

#[derive(Default)]
pub(crate) struct State {
    server: Server,
    /// The table, and the size of each object.
    records: Vec<Archived>,
    sizes: BTreeMap<uuid::Uuid, u64>,

    objects: BTreeMap<String, Object>,
    /// By generation and number.
    index: BTreeMap<(String, usize), (Summary, Vec<Archived>)>,
    lost: BTreeSet<String>,
    /// The name of each, and the time at which its record was deleted.
    forgotten_bases: Vec<(String, DateTime<Utc>)>,

    /// Something has happened that may cost a part of the log.
    may_have_gap: bool,
    first_offered_time: Option<DateTime<Utc>>,
    replays: usize,
    deletions: usize,
}

pub(crate) fn run(seed: u64, mutation: Option<Mutation>) -> std::result::Result<Vec<(&'static str, usize)>, Violation> {
    let mut world = World::new(seed, mutation, RHYTHM);
    world.logs.server = Server::new(world.rng.random_bool(0.5));
    world.repeat(TimeDelta::seconds(40), write);
    world.repeat(TimeDelta::minutes(2), cause_faults);
    world.repeat(TimeDelta::minutes(12), |world| invariants::check_offers(world, true));

    let mut simulation = Simulation::new(world, tasks);
    simulation.run_until(start_time() + FAULTY_TIME);
    simulation.world.lock().heal();
    simulation.run_until(start_time() + FAULTY_TIME + HEALING_TIME);

    let mut world = simulation.world.lock();
    invariants::check_settled(&mut world, start_time() + FAULTY_TIME + TimeDelta::days(3));
    runs::check(&world)?;
    Ok(vec![
        ("takeovers", world.controller_ends.len() - 1),
        ("failovers", world.logs.server.origin()),
        ("replays", world.logs.replays),
        ("deleted objects", world.logs.deletions),
        ("lost objects", world.logs.lost.len()),
    ])
}

fn write(world: &mut World) {
    let server = &mut world.logs.server;
    server.commit(world.now);
    if world.rng.random_bool(0.5) {
        server.replicate();
    }

    let has_room = !world.are_disks_full();
    world.logs.may_have_gap |= !has_room;
    world.logs.server.drop_old_log(has_room);
}

fn cause_faults(world: &mut World) {
    world.cause_outages(0.03);

    let is_recovery = world.strikes(Fault::Recoveries, 0.08);
    if is_recovery || world.strikes(Fault::Failovers, 0.15) {
        fail_over(world, is_recovery);
    }

    if world.strikes(Fault::LostObjects, 0.02)
        && let Some(name) = world.logs.objects.keys().choose(&mut world.rng).cloned()
    {
        world.note(format!("{name} is lost"));
        world.logs.objects.remove(&name);
        world.logs.lost.insert(name);
        world.logs.may_have_gap = true;
    }
    if world.strikes(Fault::LostObjects, 0.02)
        && let Some(key) = world.logs.index.keys().choose(&mut world.rng).cloned()
    {
        world.note(format!("{key:?} of the index is lost"));
        world.logs.index.remove(&key);
    }
}

fn fail_over(world: &mut World, is_recovery: bool) {
    let lost_commits = if is_recovery { world.rng.random_range(1..8) } else { 0 };
    world.logs.may_have_gap |= is_recovery;
    world.logs.server.fail_over(lost_commits);

    let server = &world.logs.server;
    world.note(format!("the primary {} begins at {}", server.origin(), server.end()));
}

/// The loops are those of the real controller, with longer pauses. Each step that fails is tried again in the next round.
fn tasks(controller: Controller) -> BoxFuture<'static, ()> {
    async move {
        let archiver = Archiver::new(&controller);
        let (pieces, bases) = (follow_log(&controller, &archiver), renew_bases(&controller, &archiver));
        join4(pieces, bases, keep_up(&controller), write_index(&controller)).await;
    }
    .boxed()
}

async fn follow_log(controller: &Controller, archiver: &Archiver<'_, Controller>) {
    loop {
        let _ = archiver.save_pieces(INSTANCE, controller.now() + TimeDelta::seconds(2)).await;
        archiver.hold_log(INSTANCE).await;
        controller.pause(PIECE_INTERVAL).await;
    }
}

async fn renew_bases(controller: &Controller, archiver: &Archiver<'_, Controller>) {
    loop {
        let _ = archiver.save_base_if_due(INSTANCE).await;
        controller.pause(PIECE_INTERVAL + TimeDelta::seconds(37)).await;
    }
}

async fn keep_up(controller: &Controller) {
    let mut upkeep = Upkeep::default();
    loop {
        let error = TimeDelta::days(if controller.has(Mutation::LogExpiresEarly) { 2 } else { 0 });
        let _ = upkeep.run(&controller.with_clock_ahead(error), INSTANCE, true).await;
        if controller.has(Mutation::NoDeletionDelay) {
            let _ = upkeep.run(&controller.with_clock_ahead(TimeDelta::hours(1)), INSTANCE, true).await;
        }
        controller.pause(TimeDelta::hours(1)).await;
    }
}

async fn write_index(controller: &Controller) {
    let mut current = None;
    loop {
        current = update_index(controller, current).await.unwrap_or_default();
        controller.pause(PIECE_INTERVAL).await;
    }
}

async fn update_index(controller: &Controller, current: Option<Generation>) -> Result<Option<Generation>> {
    let (now, mut records) = controller.query(|world| (world.now, world.logs.records.clone())).await?;
    let mut summary = Summary::default();
    let ranges = times::ranges(&times::base_copies(&records), DateTime::UNIX_EPOCH);
    if !ranges.is_empty() {
        summary.ranges.insert(INSTANCE.to_owned(), ranges);
    }

    let generation = match (next_step(current.as_ref(), &summary, now), current) {
        (Step::Wait, current) => return Ok(current),
        (Step::Add(changes), Some(last)) => {
            let skipped = TimeDelta::minutes(if controller.has(Mutation::IndexSkipsBacklog) { 6 } else { 0 });
            records.retain(|it| it.is_base || changes.iter().any(|(_, time)| it.at > *time + skipped));
            Generation { additions: last.additions + 1, summary, ..last }
        }
        _ => Generation { id: generation_id(now, WRITER), started_at: now, additions: 0, summary },
    };

    let (key, object) = ((generation.id.clone(), generation.additions), (generation.summary.clone(), records));
    let writing = controller.request(Part::Store, move |world| {
        world.logs.index.insert(key, object);
        Ok(())
    });
    writing.await?;
    Ok(Some(generation))
}
