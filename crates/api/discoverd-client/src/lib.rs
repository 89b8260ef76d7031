//! The client of service discovery: queries, registration with heartbeats, watches that resume, documents.
//!
//! [`Client`] tries its servers in turn. [`Registration`] keeps an instance alive until it is dropped. [`Client::http`]
//! resolves service names. [`Client::watch`] streams events, and derives the ones missed while disconnected from the
//! next replay. [`Client::document`] is a service's metadata, typed and written with compare-and-set.
//! [`InstanceWatcher`] watches many services, and connects only for those that have instances.
//!
//! **Invariant:** a lost connection is never reported as a lost instance; only a replay that lacks it is.
//! **Invariant:** a write whose answer was lost is never reported as refused.

#![forbid(unsafe_code)]

mod client;
mod document;
mod instance;
mod instance_watch;
mod registration;
mod resolver;
mod view;
mod watch;

pub use client::{Client, DiscoverdError};
pub use document::{Document, DocumentWatch, Revision};
pub use instance::{SWITCH_OVER_META, own_instance};
pub use instance_watch::{InstanceWatch, InstanceWatcher};
pub use registration::Registration;
pub use view::View;
pub use watch::{LeaderWatch, Watch};
