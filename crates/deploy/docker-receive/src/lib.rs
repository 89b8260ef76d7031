//! Takes container images in for `flynn docker push`.
//!
//! [`serve`] runs the API. `layers` converts what is sent and keeps it in the blob store, `image` makes an artifact of
//! layers that are there.
//!
//! **Invariant:** a layer is stored under the digest of its own bytes, whoever sent it. **Invariant:** a layer's
//! description is stored last and so stands for all of it. **Invariant:** who may do something here is decided by the
//! controller: this service has no key to it.

#![forbid(unsafe_code)]

mod api;
mod error;
mod fetch;
mod image;
mod layers;

pub use api::{Config, serve};
