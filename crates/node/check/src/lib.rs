//! Finds what keeps a server from running Flynn well. `flynn-host check`, the installer and the daemon use it.
//!
//! [`Machine::inspect`] collects facts, and the pure [`findings`] judges them. A [`Trial`] runs a real job, and a
//! [`Link`] measures the way to another host.
//!
//! **Invariant:** it leaves nothing behind on the machine. **Invariant:** every finding names its remedy.

#![forbid(unsafe_code)]

mod findings;
mod links;
mod machine;
mod trial;

pub use findings::{Finding, Severity, findings};
pub use links::Link;
pub use machine::{HostOptions, Machine, routes};
pub use trial::Trial;
