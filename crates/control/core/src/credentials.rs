//! Verifies the keys and tokens that need no database. Pure.

mod keys;
mod scope;
mod token;

pub use keys::{CLUSTER_KEY, Keys};
pub(crate) use scope::Access;
pub use token::{TokenError, TokenKey};
