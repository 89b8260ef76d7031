//! Receives container images from `flynn docker push`.
//!
//! [`serve`] runs the API. `layers` converts uploads and stores them in the blob store; `image` creates an artifact
//! from stored layers.
//!
//! **Invariant:** a layer is stored under the digest of its own bytes, regardless of the sender.
//! **Invariant:** a layer's description is stored last, so it implies a complete layer.
//! **Invariant:** the controller authorizes all access; this service has no controller key.

#![forbid(unsafe_code)]

mod api;
mod error;
mod fetch;
mod image;
mod layers;

pub use api::rules;
pub use api::{Config, serve};
pub use flynn_layer::MAX_LAYER_SIZE;
