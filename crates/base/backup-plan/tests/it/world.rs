//! The simulated time, the queue of events, and the faults that copies and logs share.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use chrono::{DateTime, TimeDelta, Utc};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::{copies, logs};

pub(crate) const WRITER: &str = "4f2a9c";
/// A slow request takes this long, and a deposed controller works on for this long. Both are seconds in a real cluster.
pub(crate) const MAX_LAG_MS: i64 = 240_000;

/// Each history has about half of these, so that no fault hides the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    Crashes,
    /// The successor starts while the deposed controller still works.
    TwoControllers,
    SlowRequests,
    LostAnswers,
    LostObjects,
    Outages,
    FullDisks,
    BrokenItems,
    Failovers,
    /// Failovers that lose acknowledged commits.
    Recoveries,
}

const FAULTS: [Fault; 10] = [
    Fault::Crashes,
    Fault::TwoControllers,
    Fault::SlowRequests,
    Fault::LostAnswers,
    Fault::LostObjects,
    Fault::Outages,
    Fault::FullDisks,
    Fault::BrokenItems,
    Fault::Failovers,
    Fault::Recoveries,
];

/// A safeguard that is switched off. The plan has no switches, so the effect on which the safeguard relies lies or does nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutation {
    NoProof,
    NoUnprovenMark,
    MarkDeletedBeforeFile,
    PlaceRecordedAfterWrite,
    InterruptedCopiesStay,
    NoWaitForLateFiles,
    FinalStatesChange,
    BackupBeginsTwice,
    NoTimeouts,
    ItemFailureEndsBackup,
    LastGoodCopyExpires,
    LastGoodFileUnchecked,
    ReturnedItemStaysGone,
    NoAudit,
    LostMarksStayLost,

    AnyPrimaryContinues,
    NoOverwriteCheck,
    NoHold,
    MarkBeforeSync,
    AnyPieceFits,
    BaseSurvivesRecovery,
    LostPiecesUnnoticed,
    UnrecordedObjectsStay,
    NoDeletionDelay,
    LogExpiresEarly,
    IndexSkipsBacklog,
}

/// The receiver of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    Tables,
    /// The bucket, or the hosts that keep backups.
    Store,
    Server,
}

pub(crate) type Event = Box<dyn FnOnce(&mut World) + Send>;

/// Weeks of real polling would take too long. So controllers and faults are active only at the start of each period.
#[derive(Clone, Copy)]
pub(crate) struct Rhythm {
    pub(crate) period: TimeDelta,
    pub(crate) active: TimeDelta,
}

pub(crate) struct World {
    pub(crate) now: DateTime<Utc>,
    pub(crate) rng: StdRng,
    rhythm: Rhythm,
    events: BTreeMap<(DateTime<Utc>, u64), Event>,
    event_count: u64,

    pub(crate) mutation: Option<Mutation>,
    faults: BTreeSet<Fault>,
    outages: BTreeMap<Part, DateTime<Utc>>,
    pub(crate) disks_full_until: DateTime<Utc>,
    /// Work that begins later is not affected by any fault so far.
    pub(crate) disturbed_until: DateTime<Utc>,
    /// The time at which each controller stops, by its number. Only the last one has the lock.
    pub(crate) controller_ends: Vec<DateTime<Utc>>,

    pub(crate) copies: copies::State,
    pub(crate) logs: logs::State,
    pub(crate) history: Vec<String>,
    pub(crate) violation: Option<String>,
}

pub(crate) fn start_time() -> DateTime<Utc> {
    DateTime::UNIX_EPOCH + TimeDelta::days(20_800)
}

impl World {
    pub(crate) fn new(seed: u64, mutation: Option<Mutation>, rhythm: Rhythm) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let faults: BTreeSet<_> = FAULTS.into_iter().filter(|_| rng.random_bool(0.5)).collect();
        Self {
            now: start_time(),
            rng,
            rhythm,
            events: BTreeMap::new(),
            event_count: 0,
            mutation,
            history: vec![format!("the faults are {faults:?}")],
            faults,
            outages: BTreeMap::new(),
            disks_full_until: DateTime::UNIX_EPOCH,
            disturbed_until: DateTime::UNIX_EPOCH,
            controller_ends: vec![DateTime::<Utc>::MAX_UTC],
            copies: copies::State::default(),
            logs: logs::State::default(),
            violation: None,
        }
    }

    pub(crate) fn has(&self, mutation: Mutation) -> bool {
        self.mutation == Some(mutation)
    }

    pub(crate) fn note(&mut self, text: impl AsRef<str>) {
        self.history.push(format!("{} {}", self.now, text.as_ref()));
    }

    /// Only the first violation counts.
    pub(crate) fn violate(&mut self, text: String) {
        self.note(&text);
        self.violation.get_or_insert(text);
    }

    pub(crate) fn milliseconds(&mut self, range: Range<i64>) -> TimeDelta {
        TimeDelta::milliseconds(self.rng.random_range(range))
    }

    pub(crate) fn schedule(&mut self, delay: TimeDelta, event: Event) {
        self.event_count += 1;
        self.events.insert((self.now + delay, self.event_count), event);
    }

    /// Returns the delay, or a longer one that ends in the next active time.
    pub(crate) fn until_active(&self, delay: TimeDelta) -> TimeDelta {
        let Rhythm { period, active } = self.rhythm;
        let into_period = (self.now + delay - start_time()).num_milliseconds() % period.num_milliseconds();
        let into_period = TimeDelta::milliseconds(into_period);
        if into_period < active { delay } else { delay + period - into_period }
    }

    /// Calls `action` again and again during the active times.
    pub(crate) fn repeat(&mut self, mean_interval: TimeDelta, action: fn(&mut Self)) {
        let delay = self.milliseconds(1..2 * mean_interval.num_milliseconds());
        let event = move |world: &mut Self| {
            action(world);
            world.repeat(mean_interval, action);
        };
        self.schedule(self.until_active(delay), Box::new(event));
    }

    /// Returns `false` if nothing happens before `end`.
    pub(crate) fn run_next_event(&mut self, end: DateTime<Utc>) -> bool {
        let Some(next) = self.events.first_entry().filter(|next| next.key().0 < end) else { return false };
        let ((time, _), event) = next.remove_entry();
        self.now = time;
        event(self);
        true
    }

    /// Returns whether this fault happens now.
    pub(crate) fn strikes(&mut self, fault: Fault, probability: f64) -> bool {
        let strikes = self.faults.contains(&fault) && self.rng.random_bool(probability);
        // The other items must not notice a broken one.
        if strikes && fault != Fault::BrokenItems {
            self.disturb(self.now);
        }
        strikes
    }

    pub(crate) fn disturb(&mut self, end: DateTime<Utc>) {
        self.disturbed_until = self.disturbed_until.max(end + TimeDelta::milliseconds(2 * MAX_LAG_MS));
    }

    pub(crate) fn is_down(&self, part: Part) -> bool {
        self.outages.get(&part).is_some_and(|end| self.now < *end)
    }

    pub(crate) fn are_disks_full(&self) -> bool {
        self.now < self.disks_full_until
    }

    /// Most troubles last for minutes, and some for longer than any retention.
    fn end_of_trouble(&mut self) -> DateTime<Utc> {
        let max_minutes = [5, 5, 10, 10, 10, 30, 30, 2000, 2000, 14_000][self.rng.random_range(0..10)];
        let end = self.now + self.milliseconds(max_minutes * 30_000..max_minutes * 60_000);
        self.disturb(end);
        end
    }

    pub(crate) fn cause_outages(&mut self, probability: f64) {
        if self.strikes(Fault::Outages, probability) {
            let part = [Part::Tables, Part::Store, Part::Store, Part::Server][self.rng.random_range(0..4)];
            let end = self.end_of_trouble();
            self.note(format!("{part:?} is away until {end}"));
            self.outages.insert(part, end);
        }
        if self.strikes(Fault::FullDisks, probability) {
            self.disks_full_until = self.end_of_trouble();
            self.note(format!("the disks are full until {}", self.disks_full_until));
        }
    }

    /// Starts the next controller. The former one stops after `lag`, but its requests still arrive.
    pub(crate) fn replace_controller(&mut self, lag: TimeDelta) {
        let number = self.controller_ends.len() - 1;
        self.note(format!("controller {number} is replaced, and stops after {lag}"));
        self.controller_ends[number] = self.now + lag;
        self.controller_ends.push(DateTime::<Utc>::MAX_UTC);
    }

    pub(crate) fn heal(&mut self) {
        self.note("all faults end");
        self.faults.clear();
        self.outages.clear();
        self.disks_full_until = self.now;
        self.disturbed_until = self.now;
        self.disturb(self.now);
    }
}
