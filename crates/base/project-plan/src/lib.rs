//! Compares the description of a project with what runs, and with the description that was applied last.
//!
//! ```text
//! Reading ─► Goal ─► Target::state ─► AppState ─┬─► settings ─► changes, drift
//!             ▲            ▲                    └─► the steps of an apply
//!             └─ Cluster ──┘
//! ```
//!
//! A [`Target`] lays the goal over an app's present state. It takes back what only the last goal had, and keeps what neither
//! goal mentions. The plan and the apply both call it, so the plan after an apply is empty.
//!
//! **Invariant:** no I/O, no clock.
//! **Invariant:** a plan shows the value of no variable, command or file.
//! **Invariant:** a named volume never changes the app that holds it, so no change of a file replaces its data by an empty volume.

#![forbid(unsafe_code)]

mod changes;
mod counts;
mod export;
mod goal;
mod preview;
mod process;
mod settings;
mod state;
mod target;

pub use changes::{Changes, Work, compare};
pub use counts::expected_counts;
pub use export::export;
pub use goal::{Goal, VolumeGroup};
pub use preview::{PreviewRules, variables_for_mask};
pub use state::{Address, AppState, Cluster, LiveApp, LiveDatabase, attachment_name};
pub use target::{RELEASE_TYPE, Target};
