//! Converts the tar layers of container images to the squashfs layers that hosts mount with overlayfs.
//!
//! [`Tar::receive`] decompresses a layer and computes its id; [`Tar::convert`] creates the squashfs. [`Accounts`]
//! resolves the names in an image's `USER`.
//!
//! **Invariant:** equal tars give equal squashfs files.
//! **Invariant:** a tar is never unpacked, so its `..` paths, links, devices and setuid files cannot affect this
//! machine.

#![forbid(unsafe_code)]

mod accounts;
mod compression;
mod convert;
mod entry;
mod listing;
mod tar_file;
mod zstd;

use std::io;

pub use accounts::{Accounts, UnknownUser, User};
pub use compression::decompressed;
pub use convert::ConvertedLayer;
pub use tar_file::{MAX_LAYER_SIZE, Tar};

/// Why a layer cannot be converted.
#[derive(Debug, thiserror::Error)]
pub enum LayerError {
    #[error("the layer cannot be read: {0}")]
    Read(#[source] io::Error),
    /// The tar is not a valid image layer.
    #[error("the layer is not a valid tar: {0}")]
    Tar(String),
    #[error("the layer is longer than {0} bytes")]
    TooLong(u64),
    #[error("write the layer to a temporary file")]
    Disk(#[source] io::Error),
    #[error("make a squashfs of the layer")]
    Pack(#[from] flynn_image::CommandError),
}

impl LayerError {
    /// Whether it is the layer's fault, and not ours.
    pub fn is_invalid_input(&self) -> bool {
        matches!(self, Self::Read(_) | Self::Tar(_) | Self::TooLong(_))
    }
}
