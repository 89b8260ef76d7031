//! Jobs: their state, its persistence, their events, and the tasks that run their lifecycle.

mod cleanup;
mod container_spec;
mod gate;
mod maintenance;
mod named_volumes;
mod pause;
pub(crate) mod prepare;
mod queue;
mod registry;
mod restore;
mod runner;
mod stop;
mod table;
mod volume_owner;

pub(crate) use gate::{AttachGate, AttachGuard};
pub(crate) use maintenance::{delete_expired, watch_memory};
pub(crate) use pause::JobsOfVolume;
pub(crate) use queue::StartQueue;
pub(crate) use registry::{JobRegistry, RecordError};
pub use runner::NetworkSlot;
pub(crate) use runner::{JobHandle, JobHandles, Runner};
pub(crate) use stop::ControlError;
pub(crate) use table::{StopError, StopTarget};
