//! Builds images: declarative recipes in, content-addressed squashfs layers and manifests out.
//!
//! Entry point: [`Builder::build`]. A recipe (`images/<name>.toml`, see [`recipe`]) stacks layers on a base image. A
//! layer holds individual files, a Debian system from `mmdebstrap`, or packages of Debian, npm, PyPI and
//! conda-forge. Debian's come from the archive that the recipe names, so that every distribution builds the same image.
//!
//! A recipe may divide its Debian system into groups of packages. Images on that base choose among the groups, and offer
//! them as the optional parts of [`flynn_types::parts`].
//!
//! **Invariant:** equal inputs give equal bytes: nothing of a layer depends on time, machine, user or order of work.
//! **Invariant:** cached files are complete: layers and entries are synced, then renamed into place.
//! **Invariant:** nothing outside the cache directory is written.

#![forbid(unsafe_code)]

mod apt;
mod bootstrap;
mod builder;
mod cache;
mod command;
mod divide;
mod duplicates;
mod packages;
mod program;
mod progress;
pub mod recipe;
mod registry;
mod squashfs;
mod tree;

pub use bootstrap::BootstrapError;
pub use builder::{BuildError, Builder, Config, LayerError};
pub use cache::CacheError;
pub use command::CommandError;
pub use duplicates::DuplicateSearch;
pub use packages::PackageError;
pub use progress::{Event, Progress, Silent};
pub use recipe::RecipeError;
pub use registry::RegistryError;
pub use squashfs::{Compression, Input, Packer, Times};
