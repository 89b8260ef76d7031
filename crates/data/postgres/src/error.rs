//! Errors from configuring the database.

use std::io;

use flynn_types::sirenia::PeerId;

use crate::lsn::{InvalidLsn, WalPosition};
use crate::programs::ProgramError;
use crate::server::ServerError;
use crate::sql::SqlError;
use crate::volume_dir::VolumeDirError;

/// Why the database could not be configured. Operators see this in the peer's status.
#[derive(Debug, thiserror::Error)]
pub enum PostgresError {
    #[error("missing downstream peer")]
    MissingDownstream,
    #[error("missing upstream peer")]
    MissingUpstream,
    #[error("the upstream's address {0:?} has no host and port")]
    Address(String),
    #[error("the cluster state is missing from the configuration")]
    NoState,
    #[error("the log position where the generation begins is malformed")]
    InitialPosition(#[from] InvalidLsn),
    #[error("the log ends at {own}, but the generation begins at {needed}: another peer must lead")]
    Behind { own: WalPosition, needed: WalPosition },
    #[error(
        "the volume has lost its database, which had the cluster's data: bring the volume back from a backup, or remove it \
         to copy the data of another peer"
    )]
    DatabaseLost,
    #[error("this peer leads a cluster that has data, but its volume is empty: bring the volume with the data back")]
    EmptyVolume,
    #[error(
        "the volume has only {free_mb} MB left, a peer needs {needed_mb} MB: make it larger, or remove files outside the \
         database"
    )]
    Full { free_mb: u64, needed_mb: u64 },
    #[error("a copy of the databases needs {needed_mb} MB, but the disk has only {free_mb} MB left")]
    NoRoomForCopy { free_mb: u64, needed_mb: u64 },
    #[error("change the volume's files")]
    Files(#[from] io::Error),
    #[error(transparent)]
    VolumeDir(#[from] VolumeDirError),
    #[error(transparent)]
    Program(#[from] ProgramError),
    #[error(transparent)]
    Server(#[from] ServerError),
    #[error("ask discoverd for the controller's database")]
    Discovery(#[from] flynn_discoverd_client::DiscoverdError),
    #[error("query the local server")]
    Sql(#[from] SqlError),
    #[error("the server did not load its new configuration: see its log")]
    ReloadTimeout,
    #[error("upstream is offline: cannot query {id}")]
    UpstreamOffline {
        id: PeerId,
        #[source]
        err: SqlError,
    },
    #[error("the peer at the upstream's address is {found:?} instead of {expected}")]
    WrongUpstream { expected: PeerId, found: String },
    #[error("{0}")]
    Upstream(String),
    #[error("the server is still in recovery after its promotion: see its log")]
    NotPromoted,
    #[error("the server is not a primary")]
    NotPrimary,
    #[error("cannot fence the server: it still acknowledges commits")]
    NotFenced,
}
