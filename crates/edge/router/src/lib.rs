//! The router: proxies HTTP, HTTPS, TCP and UDP from the edge of the cluster to the backends of services.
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
//!
//! # The life of a request
//!
//! Each worker has its own listeners and backend connections, and the kernel spreads clients over the workers. Workers
//! share only the snapshot, the load counters and the metrics.
//!
//! `guard` validates request heads before hyper sees them, and disconnects slow clients. A rejected request is replaced
//! with a placeholder, so that the normal handler sends the error in the right order. The handler picks the route, and
//! tries backends as `http::retry` allows. The request is counted and logged when its response body is dropped.
//!
//! Our own HTTP/1.1 client, `backend::http1`, runs in the request's task. The client spawns a task only for an upload
//! that outlasts the start of the response.
//!
//! The service of an app that sleeps or scales by itself has a meter (`demand`), whose figures go to the schedulers. While such a
//! service has no backend, its requests wait in `http::hold`.
//!
//! # Changes of routes and certificates
//!
//! The task in `snapshot_builder` is the only writer of the snapshot. That task applies changes in order, and publishes
//! the events that the scheduler follows while it replaces jobs. The task also passes the required domains to
//! `flynn-acme`, which returns certificates and challenges. In a cluster, one router holds the lease to order
//! certificates, and the controller rejects writes from earlier terms.
//!
//! The module `router` of `flynn-system` describes how a new process replaces a running router.

#![forbid(unsafe_code)]

mod accept_loop;
mod admin_api;
mod backend;
mod chunked_encoding;
mod custom_503_page;
mod demand;
mod demand_reports;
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
mod port_routes;
mod predecessor_requests;
mod private_clients;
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
mod udp_listener;
mod udp_proxy;
mod validated_route;
mod watchdog;
mod worker_context;
mod worker_thread;

pub use admin_api::rules;
pub use custom_503_page::{Page, PageError};
pub use lifecycle::{ListenError, Router, RunningRouter};
pub use listening_sockets::Sockets;
pub use predecessor_requests::PredecessorRequests;
pub use private_clients::PrivateClients;
pub use settings::{HttpPort, Limits, Settings};
pub use sticky_cookie::{CookieKey, InvalidCookieKey};
pub use tls::{DefaultCertificate, InvalidCertificate};
pub use validated_route::InvalidRoute;
