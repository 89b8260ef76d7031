//! Simulates peers with seeded random faults, and checks invariants.

pub(crate) mod database;
pub(crate) mod discovery;
mod invariants;
mod runs;
mod world;

/// A deliberate bug that the simulator must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutation {
    /// Fencing does nothing.
    NoFence,
    /// A log that is too short is called long enough.
    AnyPosition,
    /// Positions of different histories are compared by their offsets.
    OffsetsOnly,
    /// Compare-and-set does not compare.
    LastWriterWins,
    /// Commits are acknowledged before the sync has them.
    AckAlone,
    /// New generations get the old number.
    SameGeneration,
    /// The timer never fires.
    NoRetry,
}
