//! People, teams, roles, invitations and tokens, the audit log's endpoints, and the site at which people log in.
//!
//! `flynn-core` decides what a caller may do; this crate manages the records that it decides by.
//!
//! The controller also serves the dashboard's site, which it recognises by the request's host name ([`in_front_of`]). `dashboard/`
//! has the pages (TypeScript, React). They reach the image as static files, so Cargo never needs Node.js. They call the ordinary API
//! below `/api`, where a cookie stands for the token once the request's origin has been checked (`login/api_gateway.rs`).
//!
//! **Invariant:** the API takes a cookie only at the dashboard's site, and only from that site's own pages.
//! **Invariant:** tokens, invitations and recovery codes are stored only as hashes.

#![forbid(unsafe_code)]

mod api;
mod email;
mod login;
mod mail;
mod upkeep;

pub use api::{advise_rotations, endpoints};
pub use login::in_front_of;
pub use upkeep::tasks;
