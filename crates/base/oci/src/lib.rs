//! Reads container images: archives as `docker save` writes them, OCI layouts, and registries.
//!
//! [`Image::from_archive`] and [`Image::from_registry`] return the image for one platform: its [`Config`] and its
//! layers. [`Image::open`] streams a layer as it is stored, compressed or not. The crate compiles for every platform of
//! the client.
//!
//! **Invariant:** manifests and configurations match the digest by which they were requested. Layers are not verified
//! here: the code that unpacks one compares its tar with the layer's id.
//! **Invariant:** no layer is ever in memory as a whole.
//! **Invariant:** credentials go only to their registry and its token server. They use TLS unless the registry is local
//! or named with `http://`.

#![forbid(unsafe_code)]

mod archive;
mod challenge;
mod config;
mod digest;
mod files;
mod image;
mod login;
mod manifest;
mod reference;
mod registry;
mod retry;
mod session;

use std::path::PathBuf;

pub use config::{Config, Settings};
pub use digest::{Digest, InvalidDigest};
pub use image::{Content, Image, Layer};
pub use login::{AUTH_CONFIG, Login, Logins};
pub use reference::{InvalidReference, Reference};

/// Why an image cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("read {}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        err: std::io::Error,
    },
    /// The texts of Go's client, where it has one.
    #[error("{0}")]
    InvalidImage(String),
    #[error("{what} cannot be parsed")]
    Json {
        what: String,
        #[source]
        err: serde_json::Error,
    },
    #[error("{what} has digest {found}")]
    Digest { what: String, found: Digest },
    #[error("there is no image for {expected}, only for {}", found.join(", "))]
    Platform { expected: String, found: Vec<String> },
    #[error("{registry} refuses {image} {}", if *.with_login { "to this login" } else { "without a login" })]
    Refused { registry: String, image: String, with_login: bool },
    #[error("{registry} limits the rate of pulls: try again later, or log in for a higher limit")]
    RateLimited { registry: String },
    #[error("the registry has no image {0}")]
    NotFound(String),
    #[error("ask the registry for {what}")]
    Registry {
        what: String,
        #[source]
        err: flynn_http_client::ClientError,
    },
}
