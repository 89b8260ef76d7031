//! The controller of the cluster in memory.

use std::collections::BTreeMap;

use flynn_types::controller::{ExpandedFormation, Job, JobState, Volume};
use flynn_types::id::JobUuid;
use flynn_types::time::GoTime;

use crate::Time;
use crate::event::WriteOutcome;
use crate::world::FormationKey;

#[derive(Default)]
pub(in crate::tests) struct Controller {
    pub(in crate::tests) formations: BTreeMap<FormationKey, ExpandedFormation>,
    pub(in crate::tests) jobs: BTreeMap<JobUuid, Job>,
    pub(in crate::tests) volumes: BTreeMap<String, Volume>,
    /// The saved job states and completed scale requests, in order.
    pub(in crate::tests) reported: Vec<String>,
    /// Why scale requests are not complete.
    pub(in crate::tests) explanations: Vec<String>,
    /// Jobs whose record was refused.
    pub(in crate::tests) refused: Vec<JobUuid>,
    /// Writes fail.
    pub(in crate::tests) down: bool,
    term: u64,
    ticks: i64,
}

impl Controller {
    /// A time later than all before.
    pub(in crate::tests) fn tick(&mut self, now: Time) -> GoTime {
        self.ticks += 1;
        Time(now.0 + self.ticks).to_wire()
    }

    pub(super) fn write(&mut self, term: Option<u64>, change: impl FnOnce(&mut Self)) -> Result<WriteOutcome, u64> {
        if term.is_some_and(|term| term < self.term) {
            return Err(self.term);
        }
        if self.down {
            return Ok(WriteOutcome::Failed);
        }
        self.term = self.term.max(term.unwrap_or(0));
        change(self);
        Ok(WriteOutcome::Done)
    }

    /// Stores a job's record, unless it names unknown volumes or revives an exited job.
    pub(super) fn save(&mut self, job: Job) -> bool {
        let uuid = job.uuid.parse().unwrap();
        let ended = self.jobs.get(&uuid).is_some_and(|stored| stored.exit_status.is_some());
        let is_back = ended && job.state != Some(JobState::Down);
        if is_back || !job.volume_ids.iter().all(|id| self.volumes.contains_key(id)) {
            self.refused.push(uuid);
            return false;
        }
        let state = job.state.map_or("none", JobState::as_str);
        self.reported.push(format!("{} {state}", job.kind));
        self.jobs.insert(uuid, job);
        true
    }

    pub(in crate::tests) fn active(&self) -> Vec<Job> {
        let active = |job: &&Job| {
            matches!(
                job.state,
                Some(JobState::Pending | JobState::Blocked | JobState::Starting | JobState::Up | JobState::Stopping)
            )
        };
        self.jobs.values().filter(active).cloned().collect()
    }
}
