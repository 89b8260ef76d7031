//! A controller for the tests of its crates: in the test's process, on a database of its own, and reached over HTTP.
//!
//! [`Controller`] acts with the cluster's key. [`Company`] adds two teams, and acts as their members.

#![forbid(unsafe_code)]

mod company;
mod controller;

pub use company::{
    Browser, Caller, Company, JOB, MARKER, OUT_OF_BAND, PASSWORD, RESOURCE, SITE, VERIFIER, http_route, id_of,
};
pub use controller::{Controller, Items, KEY, Response, authorization, data, manifest, provider};
