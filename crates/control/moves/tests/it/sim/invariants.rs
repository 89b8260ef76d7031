//! The invariants of every history. A violation begins with the name of its invariant.

use flynn_types::operation::{OperationState, StepState};

use super::world::{BACKUP, ORIGINAL, Start, WEB_JOBS, World, own_limits};

pub(super) const DATA: &str = "live data survives";
pub(super) const ONE_WRITER: &str = "only one tenant takes the app's writes";
pub(super) const ROOM: &str = "no load fills a disk";
pub(super) const ENDS: &str = "every operation ends";
pub(super) const OUTCOME: &str = "the app is left as the operation reports";
pub(super) const NO_GARBAGE: &str = "no garbage remains";

impl World {
    pub(super) fn require(&mut self, holds: bool, invariant: &str, otherwise: &str) {
        if !holds && self.violation.is_none() {
            self.violation = Some(format!("{invariant}: {otherwise}"));
        }
    }

    /// Checks what must hold at every moment.
    pub(super) fn check(&mut self) {
        let has = |tenant: &String, rows| self.tenants.get(tenant).is_some_and(|it| it.rows & rows == rows);
        let has_all_writes = self.acknowledged.iter().all(|(tenant, rows)| has(tenant, *rows));

        // A move takes all writes along, and a restore brings the backup.
        let main = &self.records.main;
        let is_complete = has(main, if self.is_restore { BACKUP } else { self.acknowledged[ORIGINAL] });
        let has_one_writer = self.jobs.iter().all(|job| job.tenant == *main);

        self.require(has_all_writes, DATA, "an acknowledged row is gone");
        self.require(is_complete, DATA, "the app has an incomplete copy");
        self.require(has_one_writer, ONE_WRITER, "a job still uses the other tenant");
    }

    /// Checks the world after everything has come to rest.
    pub(super) fn check_end(&mut self, had_faults: bool) {
        self.check_outcome(had_faults);

        // A paused controller can create its tenant after the removal, and die before the next lease. That tenant has no data.
        let is_known = |id: &String| self.records.resources.contains_key(id);
        let mut unknown = self.tenants.iter().filter(|(id, _)| !is_known(id));
        let has_no_stray_tenant = unknown.all(|(id, tenant)| tenant.rows == 0 && self.removed_tenants.contains(id));
        let are_all_attached = self.records.resources.values().all(|is_attached| *is_attached);

        self.require(has_no_stray_tenant, NO_GARBAGE, "a tenant has no resource");
        self.require(are_all_attached, NO_GARBAGE, "a resource has no app");
    }

    fn check_outcome(&mut self, had_faults: bool) {
        let record = self.records.operation.clone();
        let has_copy = self.records.main != ORIGINAL;
        let has_succeeded = record.operation.state == OperationState::Succeeded;
        let has_failed_step = record.operation.steps.iter().any(|step| step.state == StepState::Failed);
        let is_app_fine = self.start_on_copy == Start::Works;

        self.require(has_copy || !has_succeeded, OUTCOME, "it has succeeded without a switch");
        self.require(!has_copy || has_succeeded || has_failed_step, OUTCOME, "it was undone, but the app has the copy");
        self.require(!(record.is_cancelled && record.is_irreversible), OUTCOME, "it is cancelled and irreversible");
        self.require(has_succeeded || had_faults || !is_app_fine, OUTCOME, "it has failed without a fault");

        let has_limits = self.tenants.get(&self.records.main).is_some_and(|tenant| tenant.limits == own_limits());
        self.require(has_limits, OUTCOME, "the app's database has other limits");

        if !self.was_scaled {
            let formations = &self.records.formations;
            let desired: i64 = formations.values().map(|formation| formation.processes["web"]).sum();
            let current = formations.get(&self.records.release).map(|formation| formation.processes["web"]);
            self.require(desired == WEB_JOBS && current == Some(WEB_JOBS), OUTCOME, "the app has other counts");

            let is_left_broken = self.is_restore && has_succeeded && !is_app_fine;
            self.require(!is_left_broken, OUTCOME, "it has succeeded, but the app does not run");
        }
    }
}
