//! The store below a whole controller: migrations, encryption, the rows that requests read, and a database that fails.

#![forbid(unsafe_code)]

mod encryption;
mod faults;
mod migrations;
mod rows_read;
