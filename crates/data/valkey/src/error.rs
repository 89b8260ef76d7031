//! The errors of a peer's server.

use std::io;

#[derive(Debug, thiserror::Error)]
pub enum ValkeyError {
    #[error("cannot use the volume")]
    Volume(#[from] io::Error),
    #[error("cannot start valkey-server")]
    Spawn(#[source] io::Error),
    #[error("the server exited during startup: see its log")]
    Exited,
    #[error("cannot talk to the server")]
    Connection(#[source] io::Error),
    #[error("the server refused {command}: {message}")]
    Refused { command: String, message: String },
    #[error("the volume has lost its append-only file: replace the volume, or restore a backup")]
    DataLost,
    #[error("cannot be the primary: the data is of generation {own}, but the cluster needs generation {needed}")]
    Behind { own: u64, needed: String },
    #[error("the cluster state names no valid upstream")]
    NoUpstream,
}
