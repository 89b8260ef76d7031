//! Real containers, with the real init and monitor: needs root and the static `flynn-init` of `script/check`.

#![expect(clippy::print_stdout, reason = "measurements, and a process that signals readiness to its test")]

mod confinement;
mod cost;
mod lifecycle;
mod restart;
mod services;
mod support;
mod terminal;
