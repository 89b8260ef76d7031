//! Runs one job in a container that outlives the daemon.
//!
//! The daemon holds a [`Runtime`]. [`Runtime::start`] writes the container's configuration into the job's run directory
//! and spawns its own executable again as *supervisor* ([`supervise`]). That process has one thread, which libcontainer
//! needs (called from a threaded process it hangs or breaks one start in thirty); it builds the container, then turns
//! itself into the job's *monitor* by `exec`. So the monitor is the parent of the container's process 1 and learns its
//! exit status, even if the daemon exits. A [`Container`] is a connection to a monitor; [`Runtime::reconnect`] makes
//! one after the daemon was restarted, [`Runtime::destroy`] removes the container.
//!
//! **Invariant**: libcontainer is called only by [`supervise`], never in the daemon's process.
//! **Invariant**: `oci` and `cgroup::limits` are pure: they decide a container's permissions and have table tests.
//! **Invariant**: everything that [`Runtime::start`] creates is found and removed by [`Runtime::destroy`] from the run
//! directory alone, even if the starting process was killed halfway.
//! **Invariant**: a paused container is resumed within five seconds, even if the daemon dies.
//! **Invariant**: unsafe code is in `sys` only.
//!
//! # Building a container
//!
//! The supervisor works in a mount namespace that has only the job's own files (`mount_namespace`), so a start does not
//! copy the mounts of all other jobs. An app's container is built as the host's root, and its process 1 then enters the
//! user namespace. The daemon builds the seccomp filter, and that filter is installed last.

mod bundle;
mod cgroup;
mod client;
mod destroy;
mod filter;
mod mount_namespace;
mod oci;
mod pause;
mod profile;
mod reconnect;
mod runtime;
mod spec;
mod start;
mod stats;
mod supervisor;
mod sys;
mod user_namespace;
mod wire;

pub use client::{CallError, Container};
pub use oci::{DEFAULT_CAPABILITIES, InvalidSpec};
pub use pause::PauseError;
pub use reconnect::Reconnect;
pub use runtime::{Runtime, RuntimeConfig, RuntimeError};
pub use spec::{ContainerSpec, Limits, Mount};
pub use start::{StartError, Supervisor};
pub use stats::StatsError;
pub use supervisor::supervise;
pub use user_namespace::UserNamespace;
