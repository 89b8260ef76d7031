//! The driver with passes that the test controls, and its lock in a real PostgreSQL.

#![forbid(unsafe_code)]

mod driver;
mod lock;
