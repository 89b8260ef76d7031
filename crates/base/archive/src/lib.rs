//! Archives of apps and clusters, as people keep them: uncompressed tar files whose members are below
//! one folder. Those of the Go implementation can be read here, and ours there.
//!
//! [`Writer`] writes one and knows what it wrote, [`Archive`] reads one and can [`check`](Archive::check) that it is that.
//! [`backup`] says what is in that of a cluster.
//!
//! **Invariant:** no member is ever in memory as a whole, but for those that are JSON.
//! **Invariant:** an archive that breaks off is refused, whatever can still be read of it.

#![forbid(unsafe_code)]

pub mod backup;
pub mod postgres;
mod read;
pub mod restore;
pub mod runner;
mod write;

pub use read::{Archive, Member};
pub use write::{Writer, Written};

/// Why an archive cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error("read the archive: {0}")]
    Read(#[source] std::io::Error),
    #[error("the archive is not complete: it ends {0}")]
    Incomplete(String),
    #[error("{name} in the archive cannot be understood: {source}")]
    Json { name: String, source: serde_json::Error },
    #[error("{0} is not in the archive as it was written")]
    Changed(String),
    #[error("{name} is damaged: {source}")]
    Damaged { name: String, source: std::io::Error },
    #[error("{0} is not complete: its last line is missing")]
    Unfinished(String),
}
