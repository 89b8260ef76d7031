//! A host's storage: data volumes, image layers, and the root file systems of jobs.
//!
//! Entry point: [`VolumeManager::open`]. Data volumes are stored by a provider ([`ProviderChoice`]: ZFS datasets, or
//! plain directories), their records in a [`VolumeStore`] that the caller implements. Layers and scratch space need no
//! records: they are found by scanning `root`, so they survive the loss of the database.
//!
//! | below `root` | |
//! |---|---|
//! | `lock` | held by the manager: one per directory |
//! | `dir/{data,snap}/<id>/{info.json,tree}` | volumes and snapshots of the `dir` provider |
//! | `dir/tmp/` | unfinished volumes, and the files that a backup has copied aside; emptied at startup |
//! | `zfs/mnt/data/<id>` | mount points of the `zfs` provider |
//! | `layers/<id>.{squashfs,json}`, `layers/mnt/<id>` | layers, and where they are mounted |
//! | `layers/partial/` | incomplete downloads |
//! | `scratch/<job>.{img,json}`, `scratch/mnt/<job>` | a job's writable space: a sparse ext4 image on a loop device |
//!
//! **Invariant:** a volume of type `data` is removed only through [`VolumeManager::destroy`] of its id.
//! **Invariant:** a layer that is listed is complete and verified: its `.json` appears last, after everything is
//! synced.
//! **Invariant:** a job writes at most its scratch size, and gets `ENOSPC` then.
//! **Invariant:** mounts outlive the manager; a later one on the same directory finds and owns them.
//! **Invariant:** every multi-step operation completes even if its caller is cancelled, and can be repeated after a
//! crash between any two steps.

#![deny(unsafe_op_in_unsafe_fn)]

mod config;
mod error;
mod gc;
mod layer;
mod manager;
mod mount;
mod provider;
mod record;
mod rootfs;
mod stream;
mod sys;

pub use config::{ProviderChoice, VolumeConfig};
pub use error::{LayerError, RootfsError, StreamError, VerifyError, VolumeError};
pub use gc::{GcPolicy, GcReport};
pub use layer::LayerGuard;
pub use layer::source::{FileSource, LayerBody, LayerSource};
pub use manager::{Exactness, ExportFormat, VolumeManager, VolumeStatus};
pub use provider::{DEFAULT_PROVIDER, ProviderError, ProviderKind};
pub use record::{SnapshotOf, StoreFailure, VolumeRecord, VolumeStore};
pub use rootfs::{IdMapping, Rootfs, RootfsOptions};
pub use stream::capture::VolumeUsers;
pub use stream::tar::to_stream;
