//! Reports a cluster's health by probing its components over HTTP, at their addresses in discoverd.
//!
//! [`serve`] runs the service. `components` lists them, `probe` checks them, and `access` authorizes clients.
//!
//! **Invariant:** a response takes a few seconds at most, even if components hang.
//! **Invariant:** components are probed at most once a second, regardless of the request rate.

#![forbid(unsafe_code)]

mod access;
mod api;
mod components;
mod probe;

pub use api::{Config, serve};
pub use components::{COMPONENTS, Component, ProbeTarget};
