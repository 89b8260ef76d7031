//! Backends: their health, the connections to them, and the bodies on those connections.

mod dial;
mod h2c;
mod http1;
mod lease;
mod min_rate;
mod pool;
mod probe;
mod reachability;
mod upload;

pub(crate) use dial::dial;
#[cfg(fuzzing)]
pub(crate) use http1::read;
pub(crate) use http1::{PoolReturn, Tunnel};
pub(crate) use lease::{BackendBody, Lease, NoAnswer};
pub(crate) use pool::Pool;
pub(crate) use probe::{POLL_INTERVAL, pass_over, wait_until_hung};
pub(crate) use reachability::{IDLE_THRESHOLD, wait_until_unreachable};
pub(crate) use upload::{Upload, UploadBody, UploadFailure};
