//! A history of nightly backups: people add, delete and undelete items, and one item at a time is broken.

mod effects;
mod invariants;
mod state;

use chrono::TimeDelta;
use flynn_backup_plan::copies::{audit, schedule};
use flynn_types::backup::{BackupOptions, Destination};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join};
use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};

pub(crate) use self::state::State;
use self::state::{Health, PLATFORM};
use crate::controller::{Controller, Simulation};
use crate::runs::{self, Violation};
use crate::world::{Fault, Mutation, Rhythm, World, start_time};

const RHYTHM: Rhythm = Rhythm { period: TimeDelta::hours(12), active: TimeDelta::minutes(70) };
/// A deleted item loses its copies after a week.
const FAULTY_TIME: TimeDelta = TimeDelta::days(13);
/// An item may hang for half a day, the remains of a backup stay for another day, and only a backup deletes them.
const HEALING_TIME: TimeDelta = TimeDelta::hours(3 * 24 + 6);

pub(crate) fn run(seed: u64, mutation: Option<Mutation>) -> Result<Vec<(&'static str, usize)>, Violation> {
    let mut world = World::new(seed, mutation, RHYTHM);
    configure(&mut world);
    world.repeat(TimeDelta::minutes(20), use_cluster);
    world.repeat(TimeDelta::minutes(20), cause_faults);

    let mut simulation = Simulation::new(world, tasks);
    simulation.run_until(start_time() + FAULTY_TIME);
    heal(&mut simulation.world.lock());
    simulation.run_until(start_time() + FAULTY_TIME + HEALING_TIME);

    let mut world = simulation.world.lock();
    invariants::check_settled(&mut world);
    runs::check(&world)?;
    Ok(vec![
        ("takeovers", world.controller_ends.len() - 1),
        ("files", world.copies.written.len()),
        ("deleted files", world.copies.written.len() - world.copies.files.len()),
        ("lost files", world.copies.lost.len()),
        ("undisturbed backups with a broken item", world.copies.isolated_failures),
    ])
}

fn tasks(controller: Controller) -> BoxFuture<'static, ()> {
    async move { join(make_backups(&controller), check_files(&controller)).await.0 }.boxed()
}

async fn make_backups(controller: &Controller) {
    loop {
        if schedule::has_work(controller).await.unwrap_or(false) {
            let _ = schedule::work(controller).await; // the next pass tries again
        }
        controller.pause(TimeDelta::minutes(16)).await;
    }
}

async fn check_files(controller: &Controller) {
    loop {
        let before = invariants::BeforeAudit::of(&controller.world.lock());
        let _ = audit::check_files(controller).await; // only a fault makes it fail
        before.check(&mut controller.world.lock());
        controller.pause(TimeDelta::hours(6)).await;
    }
}

fn configure(world: &mut World) {
    let kept = *[(0, 0, 0), (1, 0, 0), (2, 2, 0), (7, 4, 6)].choose(&mut world.rng).unwrap();
    let settings = &mut world.copies.settings;
    (settings.keep_daily, settings.keep_weekly, settings.keep_monthly) = kept;
    if world.rng.random_bool(0.7) {
        settings.destination = Some(Destination { url: "s3://bucket".to_owned(), ..Destination::default() });
    }

    world.copies.scheduled_after = world.now - TimeDelta::hours(1);
    for _ in 0..4 {
        world.copies.add_item(world.now - TimeDelta::hours(1));
    }
}

fn use_cluster(world: &mut World) {
    if world.now > start_time() + FAULTY_TIME {
        return;
    }
    let now = world.now;
    let index = world.rng.random_range(PLATFORM + 1..world.copies.items.len());

    match world.rng.random_range(0..100) {
        0..4 => {
            let options = BackupOptions { without_volumes: world.rng.random_bool(0.3) };
            world.copies.request_backup(now, options);
        }
        4..10 => world.copies.changes.push(now),
        10..12 => world.copies.add_item(now),
        12..14 if world.copies.items[index].is_present => {
            set_present(world, index, false);
            let absence = TimeDelta::hours(world.rng.random_range(1..11 * 24));
            world.schedule(absence, Box::new(move |world| set_present(world, index, true)));
        }
        _ => {}
    }
}

fn set_present(world: &mut World, index: usize, is_present: bool) {
    // The last backups of a history must find nothing new.
    if world.now < start_time() + FAULTY_TIME {
        world.note(format!("item {index} is present: {is_present}"));
        let item = &mut world.copies.items[index];
        (item.is_present, item.changed_at) = (is_present, world.now);
    }
}

fn cause_faults(world: &mut World) {
    world.cause_outages(0.03);

    if world.strikes(Fault::LostObjects, 0.15)
        && let Some(key) = world.copies.files.keys().choose(&mut world.rng).cloned()
    {
        world.note(format!("{key:?} is lost"));
        world.copies.files.remove(&key);
        world.copies.lost.insert(key.1, world.now);
    }

    if world.strikes(Fault::BrokenItems, 0.08) {
        mend_items(world);
        let index = world.rng.random_range(0..world.copies.items.len());
        let troubles = [
            Health::Unreadable,
            Health::Hanging,
            Health::Corrupt,
            Health::Busy,
            Health::Unprovable,
            Health::ProofHangs,
        ];
        let health = *troubles.choose(&mut world.rng).unwrap();

        world.note(format!("item {index} is {health:?}"));
        let item = &mut world.copies.items[index];
        (item.health, item.changed_at) = (health, world.now);
    }
}

fn mend_items(world: &mut World) {
    for item in world.copies.items.iter_mut().filter(|item| item.health != Health::Fine) {
        (item.health, item.changed_at) = (Health::Fine, world.now);
    }
}

fn heal(world: &mut World) {
    world.heal();
    mend_items(world);
}
