//! App exports and cluster backups: uncompressed tar files with one top-level directory. The format is compatible with
//! the Go implementation in both directions.
//!
//! [`Writer`] writes an archive and returns its checksums. [`Archive`] reads one and can [`check`](Archive::check)
//! them. [`parts`] streams members whose length is unknown. `flynn-backup` defines the members of a cluster backup.
//!
//! **Invariant:** only JSON members are ever held in memory as a whole.
//! **Invariant:** a truncated archive is rejected, even if some members are readable.

#![forbid(unsafe_code)]

mod encrypted;
pub mod parts;
mod read;
mod write;

pub use encrypted::{Key, Recipients};
pub use read::{Archive, Member};
pub use write::{MemberChecksum, Writer};

/// Why an archive cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error("read the archive: {0}")]
    Read(#[source] std::io::Error),
    #[error("the archive is not complete: it ends {0}")]
    Incomplete(String),
    #[error("{name} in the archive cannot be parsed: {source}")]
    Json { name: String, source: serde_json::Error },
    #[error("{0} is not in the archive as it was written")]
    Changed(String),
    #[error("{name} is damaged: {source}")]
    Damaged { name: String, source: std::io::Error },
    #[error("{0} is not complete: its last line is missing")]
    Unfinished(String),
    #[error("the archive is encrypted: name the file with its key by --identity")]
    Encrypted,
    #[error("decrypt the archive: {0}")]
    Decrypt(String),
    #[error("a recipient is a public key of age-keygen, which starts with age1: {0}")]
    Recipient(&'static str),
    #[error(
        "a classic key would undo the protection of a post-quantum key (age1pq), so age cannot mix them: use one kind"
    )]
    MixedRecipients,
}
