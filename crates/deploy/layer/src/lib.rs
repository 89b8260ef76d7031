//! Turns the layers of container images into those that hosts mount: a tar, as registries and engines have it, into a
//! squashfs for an overlay.
//!
//! [`Tar::receive`] takes a layer's bytes in, compressed or not, and knows its id; [`Tar::convert`] makes the squashfs.
//! [`Accounts`] are the users that a layer knows, for images that name theirs.
//!
//! **Invariant:** equal tars give equal squashfs files.
//! **Invariant:** nothing of a tar is unpacked: names with `..`, links that lead anywhere, devices and setuid files are
//! only ever names, links, devices and files of the image.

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
pub use convert::Converted;
pub use tar_file::Tar;

/// Why a layer cannot be taken.
#[derive(Debug, thiserror::Error)]
pub enum LayerError {
    #[error("the layer cannot be read: {0}")]
    Read(#[source] io::Error),
    /// The tar is not what one of an image is.
    #[error("the layer is no sound tar: {0}")]
    Tar(String),
    #[error("the layer is longer than {0} bytes")]
    TooLong(u64),
    #[error("keep the layer in a temporary file")]
    Disk(#[source] io::Error),
    #[error("make a squashfs of the layer")]
    Pack(#[from] flynn_image::CommandError),
}

impl LayerError {
    /// Whether it is the layer's fault, and not ours.
    pub fn is_of_layer(&self) -> bool {
        matches!(self, Self::Read(_) | Self::Tar(_) | Self::TooLong(_))
    }
}
