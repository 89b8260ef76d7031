//! The simulated cluster: one app with its jobs, its tenants, and the controller's records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chrono::DateTime;
use flynn_moves::{Notes, steps};
use flynn_operations::Record;
use flynn_types::controller::{Formation, ScaleRequest, ScaleRequestState};
use flynn_types::database::DatabaseLimits;
use flynn_types::operation::{Operation, OperationStep, RestorePoint};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::Mutation;

/// Each bit is one row. Jobs write the rows in turn, and then begin again.
pub(super) type Rows = u128;
pub(super) type SharedWorld = Arc<Mutex<World>>;

/// Names both the resource and its tenant, as the id of each copy does.
pub(super) const ORIGINAL: &str = "original";
pub(super) const BACKUP: Rows = 0b1111;
pub(super) const WEB_JOBS: i64 = 2;
/// A load stops if the disk has room for fewer rows.
pub(super) const RESERVE_ROWS: u32 = 5;
const EMPTY_DISK_ROWS: u32 = 100_000;

/// The controller's database. A transaction changes a clone of it.
#[derive(Clone)]
pub(super) struct Records {
    pub(super) operation: Record,
    pub(super) release: String,
    pub(super) formations: BTreeMap<String, Formation>,
    /// The id of each release's pending scale request.
    pub(super) requests: BTreeMap<String, String>,
    /// Says for each resource whether the app has it.
    pub(super) resources: BTreeMap<String, bool>,
    pub(super) main: String,
    /// The tick at which a tenant without a resource is removed.
    pub(super) removals: BTreeMap<String, u64>,
    last_number: i64,
}

#[derive(Default)]
pub(super) struct Tenant {
    pub(super) rows: Rows,
    pub(super) limits: DatabaseLimits,
}

pub(super) struct Job {
    /// `None` for a one-off job.
    pub(super) release: Option<String>,
    pub(super) tenant: String,
}

/// How the app's jobs fare on a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    Works,
    Fails,
    ExitsSoon,
}

pub(super) struct World {
    pub(super) now: u64,
    pub(super) random: StdRng,
    pub(super) mutation: Option<Mutation>,
    pub(super) has_faults: bool,
    pub(super) is_restore: bool,
    pub(super) start_on_copy: Start,
    pub(super) records: Records,
    pub(super) leased_until: u64,
    pub(super) tenants: BTreeMap<String, Tenant>,
    pub(super) removed_tenants: BTreeSet<String>,
    pub(super) jobs: Vec<Job>,
    pub(super) free_rows: u32,
    /// The rows that each tenant has acknowledged to the app.
    pub(super) acknowledged: BTreeMap<String, Rows>,
    writes: u32,
    /// A controller of an earlier version has scaled the app.
    pub(super) was_scaled: bool,
    pub(super) violation: Option<String>,
    pub(super) history: Vec<(u64, String)>,
}

/// Returns the limits of the original, which are above the server's defaults.
pub(super) fn own_limits() -> DatabaseLimits {
    let mut limits = DatabaseLimits::default();
    limits.size_bytes = Some(1000);
    limits
}

impl Records {
    pub(super) fn next_number(&mut self) -> i64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn scale(&mut self, release: &str, count: i64, has_time: bool) -> ScaleRequest {
        let number = self.next_number();
        let formation = Formation {
            release_id: release.to_owned(),
            processes: [("web".to_owned(), count)].into(),
            updated_at: DateTime::from_timestamp(number, 0).filter(|_| has_time).map(Into::into),
            ..Formation::default()
        };
        self.formations.insert(release.to_owned(), formation);
        self.requests.insert(release.to_owned(), number.to_string());

        let (id, release_id) = (number.to_string(), release.to_owned());
        ScaleRequest { id, release_id, state: ScaleRequestState::Pending, ..ScaleRequest::default() }
    }

    /// Has the tenant removed at this tick. A removal that is due stays due.
    pub(super) fn remove_at(&mut self, tenant: &str, tick: u64, now: u64) {
        let due_at = self.removals.entry(tenant.to_owned()).or_insert(tick);
        if *due_at > now {
            *due_at = tick;
        }
    }
}

impl World {
    pub(super) fn new(seed: u64, mutation: Option<Mutation>) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let is_restore = random.random_ratio(2, 3);
        let start_on_copy = [Start::Works, Start::Works, Start::Fails, Start::ExitsSoon][random.random_range(0..4)];
        let has_faults = random.random_ratio(9, 10);

        let point = is_restore.then(RestorePoint::default);
        let notes = Notes { resource_id: ORIGINAL.to_owned(), point, ..Notes::default() };
        let step = |(name, _): &(&str, &str)| OperationStep { name: (*name).to_owned(), ..OperationStep::default() };
        let operation = Operation { steps: steps::of(&notes).iter().map(step).collect(), ..Operation::default() };

        let mut records = Records {
            operation: Record { operation, data: serde_json::json!(notes), ..Record::default() },
            release: "first".to_owned(),
            formations: BTreeMap::new(),
            requests: BTreeMap::new(),
            resources: BTreeMap::from([(ORIGINAL.to_owned(), true)]),
            main: ORIGINAL.to_owned(),
            removals: BTreeMap::new(),
            last_number: 0,
        };
        records.scale("first", WEB_JOBS, true);
        let job = |_| Job { release: Some("first".to_owned()), tenant: ORIGINAL.to_owned() };

        Self {
            now: 0,
            random,
            mutation,
            has_faults,
            is_restore,
            start_on_copy,
            records,
            leased_until: 0,
            tenants: BTreeMap::from([(ORIGINAL.to_owned(), Tenant { rows: BACKUP, limits: own_limits() })]),
            removed_tenants: BTreeSet::new(),
            jobs: (0..WEB_JOBS).map(job).collect(),
            free_rows: EMPTY_DISK_ROWS,
            acknowledged: BTreeMap::from([(ORIGINAL.to_owned(), BACKUP)]),
            writes: BACKUP.count_ones(),
            was_scaled: false,
            violation: None,
            history: Vec::new(),
        }
    }

    pub(super) fn is_mutated(&self, mutation: Mutation) -> bool {
        self.mutation == Some(mutation)
    }

    pub(super) fn log(&mut self, text: impl Into<String>) {
        self.history.push((self.now, text.into()));
    }

    pub(super) fn one_in(&mut self, count: u32) -> bool {
        self.random.random_ratio(1, count)
    }

    /// Decides whether this fault happens now.
    pub(super) fn fault(&mut self, one_in: u32, text: &str) -> bool {
        let happens = self.has_faults && self.one_in(one_in);
        if happens {
            self.log(text);
        }
        happens
    }

    pub(super) fn heal(&mut self) {
        self.has_faults = false;
        self.free_rows = EMPTY_DISK_ROWS;
    }

    pub(super) fn has_ended(&self) -> bool {
        self.records.operation.operation.state.has_ended()
    }

    /// Whether the scheduler reports that the jobs of the current release crash.
    pub(super) fn jobs_crash(&self) -> bool {
        self.start_on_copy == Start::Fails && self.records.main != ORIGINAL
    }

    /// Lets everybody but the controllers act.
    pub(super) fn tick(&mut self) {
        self.now += 1;
        self.disturb();
        if self.one_in(2) {
            self.schedule();
        }
        self.run_one_off_jobs();
        self.write();
        if self.one_in(5) {
            self.remove_due_tenants();
        }
    }

    fn disturb(&mut self) {
        if self.records.operation.can_undo() && self.fault(200, "somebody cancels") {
            self.records.operation.is_cancelled = true;
            self.records.operation.begin_undo("cancelled".to_owned());
        }
        if self.fault(300, "something fills the disk") {
            self.free_rows = self.random.random_range(3..10);
        }

        // Somebody who starts the app by mistake soon stops it again.
        let release = self.records.release.clone();
        let is_extra = self.records.formations.get(&release).is_some_and(|it| it.processes["web"] == 1);
        let one_in = if is_extra { 4 } else { 300 };
        if !self.has_ended() && self.fault(one_in, "an earlier controller scales the app") {
            let has_time = !self.is_mutated(Mutation::NoTimeInFormations);
            self.records.scale(&release, i64::from(!is_extra), has_time);
            self.was_scaled = true;
        }
    }

    /// Starts or stops one job of each release, or completes its request.
    fn schedule(&mut self) {
        let jobs_crash = self.jobs_crash();
        for (release, formation) in &self.records.formations {
            let is_own = |job: &Job| job.release.as_ref() == Some(release);
            let missing = formation.processes["web"] - self.jobs.iter().filter(|job| is_own(job)).count() as i64;

            if missing > 0 && !jobs_crash {
                self.jobs.push(Job { release: Some(release.clone()), tenant: self.records.main.clone() });
            } else if missing < 0 && self.random.random_ratio(1, 2) {
                let position = self.jobs.iter().position(is_own).unwrap();
                self.jobs.remove(position);
            } else if missing == 0 {
                self.records.requests.remove(release);
            }
        }
    }

    fn run_one_off_jobs(&mut self) {
        if !self.one_in(8) {
            return;
        }

        let is_held = !self.has_ended() && self.records.operation.data["holds_jobs"] == true;
        match self.jobs.iter().position(|job| job.release.is_none()) {
            Some(position) if self.one_in(5) => drop(self.jobs.remove(position)),
            None if !is_held || self.is_mutated(Mutation::NoHoldOnJobs) => {
                self.jobs.push(Job { release: None, tenant: self.records.main.clone() });
            }
            _ => {}
        }
    }

    fn write(&mut self) {
        if self.jobs.is_empty() || !self.one_in(3) {
            return;
        }

        let tenant = self.jobs[self.random.random_range(0..self.jobs.len())].tenant.clone();
        let row = 1 << (self.writes % Rows::BITS);
        self.writes += 1;
        if let Some(data) = self.tenants.get_mut(&tenant) {
            data.rows |= row;
            *self.acknowledged.entry(tenant).or_default() |= row;
        }
    }

    pub(super) fn remove_due_tenants(&mut self) {
        let Records { removals, resources, .. } = &self.records;
        let due = removals.iter().filter(|(id, tick)| **tick <= self.now && !resources.contains_key(*id));
        for id in due.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.log(format!("{id} is removed"));
            self.records.removals.remove(&id);
            self.tenants.remove(&id);
            self.removed_tenants.insert(id);
        }
    }
}
