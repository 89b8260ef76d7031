//! Helpers for tests of every layer: reserved ports, timeouts that grow on slow machines, signed access tokens, and
//! packages of PyPI and npm.

#![forbid(unsafe_code)]

pub mod install;
pub mod port;
pub mod timeout;
pub mod tokens;
