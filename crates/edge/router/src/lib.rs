//! The router: proxies HTTP, HTTPS and TCP from the edge of the cluster to the backends of services.
//!
//! ```text
//!  sources (file, controller, discoverd) ──► control ──► snapshot: routes, certificates     services: backends
//!                                                            │ read by every request, never waited for │
//!  listeners ─► PROXY header, TLS ─► guard ─► hyper ─► exchange ─► relay ─► pool ─► backend
//!        one thread and runtime per worker, from the listener's socket to the backend's
//! ```
//!
//! [`Router`] applies the changes that [`source`]s send, and [`Serving`] listens. Decisions are pure: [`table`] finds
//! routes and [`load_balancer`] chooses backends; [`cookie`] and [`proxy_protocol`] are codecs.
//!
//! **Invariant:** a request never waits for a source: it sees the last snapshot, however old.
//! **Invariant:** bodies are streamed, never buffered; a request is retried only if none of its body was read.
//! **Invariant:** a request stays on one thread, and no lock is held while waiting.
//! **Invariant:** an invalid route, certificate or instance affects no other.

#![forbid(unsafe_code)]

mod api;
mod backend;
pub mod balance;
mod chunks;
mod context;
mod control;
pub mod cookie;
mod events;
mod executor;
#[cfg(fuzzing)]
pub mod fuzz;
mod guard;
mod headers;
mod http;
mod listen;
mod metrics;
mod names;
mod predecessor;
mod proxied;
pub mod proxy_protocol;
mod route;
mod router;
mod service;
mod settings;
mod shared;
mod sockets;
pub mod source;
pub mod table;
mod tcp;
mod tls;
mod unavailable;
mod watchdog;
mod worker;

pub use cookie::{CookieKey, InvalidCookieKey};
pub use predecessor::PredecessorRequests;
pub use route::InvalidRoute;
pub use router::{ListenError, Router, Serving};
pub use settings::{HttpPort, Limits, Settings};
pub use sockets::Sockets;
pub use tls::{DefaultCertificate, InvalidCertificate};
pub use unavailable::{Page, PageError};
