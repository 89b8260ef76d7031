//! The blob store: files by name over HTTP. Names and digests are in PostgreSQL. A file's data, its blob, is a large
//! object there or lies in another backend.
//!
//! [`serve`] runs it. `api` handles requests, `files` queries the table, `backend` stores blobs, and `store` keeps
//! names and blobs consistent. [`migrate`] moves blobs between backends while they are served, and [`clean_up`] removes
//! orphaned blobs.
//!
//! **Invariant:** a name refers to one complete blob, the old or the new one, even if a change fails.
//! **Invariant:** a blob outside of the database has a row before it exists, and until it is gone.
//! **Invariant:** a blob that came with a restored backup stays in its bucket until an operator calls [`adopt`].
//! **Invariant:** no blob is ever in memory, only chunks of it.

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

pub use api::rules;
pub use backend::BackendError;
pub use backend::settings::{Settings, SettingsError};
pub use backup::{BackupError, database_with_files, dump_with_files};
pub use files::OldBlobPolicy;
pub use keys::Keys;
pub use migrate::{Migration, Report, adopt, clean_up, migrate};
pub use schema::SchemaError;
pub use serve::{Config, Discovery, ServeError, serve};
