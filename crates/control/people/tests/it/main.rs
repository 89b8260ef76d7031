//! People share a cluster: their logins, their roles, and what those keep them from.

#![forbid(unsafe_code)]

mod audit_log;
mod boundaries;
mod dashboard;
mod endpoint_table;
mod logins;
mod teamwork;
