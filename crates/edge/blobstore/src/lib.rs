//! The blob store: files by name over HTTP. Names and digests are in PostgreSQL,
//! content is there too, as large objects, or in another backend.
//!
//! [`serve`] runs it. `api` answers requests, `files` is the table, `backend` has the contents, `store` does what a
//! request asks for, so that names and contents agree. [`migrate`] moves contents between backends while they are served,
//! [`clean_up`] removes what it and others have left.
//!
//! **Invariant:** a name leads to one whole content, the old or the new one, however a change ends.
//! **Invariant:** a content outside of the database has a row before it exists, and until it is gone.
//! **Invariant:** no content is ever in memory, only pieces of it.

#![forbid(unsafe_code)]

mod api;
mod backend;
mod backup;
mod conditions;
mod digest;
mod error;
mod files;
mod incoming;
mod keys;
mod migrate;
mod path;
mod ranges;
mod respond;
mod schema;
mod serve;
mod store;

pub use backend::BackendError;
pub use backend::settings::{Settings, SettingsError};
pub use backup::{BackupError, database_with_files, dump_with_files};
pub use files::Old;
pub use keys::Keys;
pub use migrate::{Migration, Report, clean_up, migrate};
pub use schema::SchemaError;
pub use serve::{Config, Discovery, ServeError, serve};
