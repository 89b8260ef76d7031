//! The client of the certificate authority's ACME server (RFC 8555).

mod account;
mod dns;
mod error;
mod order;
mod renewal;
mod transport;

pub(crate) use account::reset_account;
pub(crate) use error::OrderError;
pub(crate) use order::{Context, finish, place};
pub(crate) use renewal::renewal_window;
pub(crate) use transport::Transport;
