//! People share a cluster: their logins, their roles, and what those keep them from.

#![forbid(unsafe_code)]

mod accounts;
mod audit_log;
mod boundaries;
mod crossings;
mod dashboard;
mod endpoint_table;
mod leaving;
mod limits;
mod logins;
mod mail;
mod single_sign_on;
mod teamwork;
