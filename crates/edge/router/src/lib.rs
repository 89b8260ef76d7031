//! The router: proxies HTTP, HTTPS and TCP from the edge of the cluster to the backends of services.
//!
//! ```text
//!  sources (file, controller, discoverd) ──► builder ──► snapshot: routes, certificates     services: backends
//!                                                            │ read by every request, never waited for │
//!  listeners ─► PROXY header, TLS ─► guard ─► hyper ─► handler ─► relay ─► pool ─► backend
//!        one thread and runtime per worker, from the listener's socket to the backend's
//! ```
//!
//! [`Router`] applies the changes that [`source`]s send, and [`RunningRouter`] listens. Decisions are pure: [`table`] finds
//! routes and [`load_balancer`] chooses backends; [`sticky_cookie`] and [`proxy_protocol`] are codecs.
//!
//! **Invariant:** a request never waits for a source: it sees the last snapshot, however old.
//! **Invariant:** bodies are streamed, never buffered; a request is retried only if none of its body was read.
//! **Invariant:** a request stays on one thread, and no lock is held while waiting.
//! **Invariant:** an invalid route, certificate or instance affects no other.

#![forbid(unsafe_code)]

mod accept_loop;
mod admin_api;
mod backend;
mod chunked_encoding;
mod custom_503_page;
mod event_stream;
#[cfg(fuzzing)]
pub mod fuzz;
mod guard;
mod headers;
mod http;
mod lifecycle;
mod listening_sockets;
pub mod load_balancer;
mod local_executor;
mod metrics;
mod predecessor_requests;
pub mod proxy_protocol;
mod proxy_protocol_stream;
mod route_dependencies;
mod service_backends;
mod settings;
mod shared_state;
mod snapshot_builder;
pub mod source;
pub mod sticky_cookie;
pub mod table;
mod tcp_proxy;
mod tls;
mod traffic;
mod validated_route;
mod watchdog;
mod worker_context;
mod worker_thread;

pub use admin_api::rules;
pub use custom_503_page::{Page, PageError};
pub use lifecycle::{ListenError, Router, RunningRouter};
pub use listening_sockets::Sockets;
pub use predecessor_requests::PredecessorRequests;
pub use settings::{HttpPort, Limits, Settings};
pub use sticky_cookie::{CookieKey, InvalidCookieKey};
pub use tls::{DefaultCertificate, InvalidCertificate};
pub use validated_route::InvalidRoute;
