//! Runs the real steps, the real load and the runner's real decisions through seeded random faults, and checks invariants.
//!
//! The faults are crashes at any `await`, paused and deposed controllers, cancellations, full disks, failovers of both databases,
//! loads that lose a row, jobs that do not stop, an earlier controller that scales the app, and an app that does not start.
//!
//! All hosts answer, and a job starts at once with the app's present database.

mod controller;
mod effects;
mod invariants;
mod load;
mod runs;
mod world;

/// A safeguard that is switched off. The simulator must notice each of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutation {
    /// A deposed controller can commit.
    NoFence,
    /// A step can commit after a cancellation.
    NoFenceAtCancellation,
    /// No controller claims the operation of another.
    NoTakeover,
    /// The steps do not wait for the scheduler.
    NoWaitForJobs,
    OneOffJobsKeepRunning,
    /// A move copies the database while a one-off job still runs.
    NoWaitForOneOffJobs,
    /// One-off jobs can start during the switch.
    NoHoldOnJobs,
    /// A formation that was scaled up and down again looks unchanged.
    NoTimeInFormations,
    /// An app counts as started once its jobs were up.
    NoUptimeCheck,
    NoRoomCheck,
    /// The disks are measured only before the load.
    NoRoomCheckDuringLoad,
    /// The load runs within the server's default limits.
    LimitsNotLifted,
    /// The copy stays without limits.
    LimitsNotApplied,
    /// The rows are counted in the dump instead of the tenant.
    NoVerification,
    /// An undo takes every copy for unused.
    UsedCopyDeleted,
    /// An undo deletes no recorded copy.
    UnusedCopyKept,
    /// A tenant gets no lease after its creation.
    NoSecondLease,
    /// A copy is recorded although its lease has ended.
    NoLeaseCheck,
}
