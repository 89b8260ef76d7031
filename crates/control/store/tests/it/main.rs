//! The store below a whole controller: migrations, encryption, old records, the rows that requests read, and a database that fails.

#![forbid(unsafe_code)]

mod encryption;
mod faults;
mod migrations;
mod old_records;
mod rows_read;
