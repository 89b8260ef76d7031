//! The side of the backends: connections, and the bodies that are sent on them.

mod dial;
mod h2c;
mod http1;
mod lease;
mod pace;
mod pool;
mod probe;
mod reach;
mod upload;

pub(crate) use dial::dial;
#[cfg(fuzzing)]
pub(crate) use http1::read;
pub(crate) use http1::{Home, Tunnel};
pub(crate) use lease::{BackendBody, Lease, NoAnswer};
pub(crate) use pool::Pool;
pub(crate) use probe::{POLL_INTERVAL, hangs, pass_over};
pub(crate) use reach::{IDLE_THRESHOLD, is_away};
pub(crate) use upload::{Upload, UploadBody, UploadFailure};
