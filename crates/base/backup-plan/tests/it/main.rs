//! Drives the plan through seeded random faults, and checks its invariants.
//!
//! `FLYNN_BACKUP_SEEDS` sets the number of histories, and `FLYNN_BACKUP_SEED` the first of them, to repeat one that has failed.

mod controller;
mod copies;
mod logs;
mod runs;
mod world;
