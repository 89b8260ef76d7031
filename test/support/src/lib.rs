//! Helpers for tests of every layer: reserved ports, timeouts that grow on slow machines, waits, signed access tokens,
//! packages of PyPI and npm, and servers that do not wait for the disk.

pub mod checkout;
pub mod install;
pub mod port;
pub mod syncs;
mod sys;
pub mod timeout;
pub mod tokens;
pub mod wait;
