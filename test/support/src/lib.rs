//! Helpers for tests of every layer: reserved ports, timeouts that grow on slow machines, and signed access tokens.

#![forbid(unsafe_code)]

pub mod port;
pub mod timeout;
pub mod tokens;
