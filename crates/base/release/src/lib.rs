//! Signed releases. A release is a [`Manifest`] and the files that it names, in a repository of The Update Framework
//! (TUF).
//!
//! Entry points: [`Repository::open`] verifies a [`Source`], and [`Source::download`] fetches a file of it.
//! [`Stamp`] is a program's own knowledge of its release. `flynn-publish` writes repositories.
//!
//! **Invariant:** a file gets its final name only after it has matched the signed length and hash.
//! **Invariant:** a repository that is refused leaves the trusted state unchanged.

#![forbid(unsafe_code)]

mod download;
mod error;
pub mod manifest;
mod repository;
mod source;
mod stamp;
mod trust;
mod version;

pub use download::file_sha256;
pub use error::ReleaseError;
pub use manifest::Manifest;
pub use repository::{Repository, Target};
pub use source::{BUNDLE_VERSION_FILE, Source};
pub use stamp::{Stamp, StampError};
pub use trust::Trust;
pub use version::{InvalidVersion, Version};
