//! Automatic certificates: orders them by ACME (RFC 8555), renews them, and shares them between routers.
//!
//! ```text
//! routed domains ─► engine ─── plan ────► order ──► ACME server
//!                      │  ▲                  │
//!        view: certificates, challenges      ▼
//!                      └──────────────── store (shared by all routers; one of them holds the lease and orders)
//! ```
//!
//! A router starts an [`Engine`], whose [`View`] has the certificates and challenges to serve. [`next_action()`]
//! decides what to order. A [`store::Store`] holds all state: [`store::controller::ControllerStore`] for the routers of
//! a cluster, [`store::file_system::FileSystemStore`] for routers that share a file system.
//!
//! Routers answer the challenges by HTTP and TLS themselves. The lease publishes those by DNS, which only the controller can do.
//! While a route asks for a wildcard and that can be had, the names that it covers get no certificates of their own.
//!
//! **Invariant:** [`plan`] reads no clock, no store and no socket.
//! **Invariant:** state that must survive a crash is stored before the next step, so an order can be resumed or
//! replaced from any point.
//! **Invariant:** only the holder of the lease writes certificates, accounts and challenges: its methods are on the lease.
//! **Invariant:** only a newer certificate replaces a certificate; failures leave it in place.

#![forbid(unsafe_code)]

mod authority;
mod chain;
pub mod challenge;
mod domain;
mod engine;
mod metrics;
pub mod plan;
mod record;
mod settings;
pub mod store;
mod view;

pub use chain::{InvalidChain, Validity};
pub use challenge::{Challenge, ChallengeKind};
pub use domain::{Domain, InvalidDomain};
pub use engine::{Engine, Names, SettingsUpdates};
pub use plan::{Action, next_action};
pub use record::{CertificateRecord, Failure, IssuedCertificate, KeyPem, OpenOrder, RenewalWindow};
pub use settings::{LETS_ENCRYPT, Settings, Timing};
pub use store::ExternalAccount;
pub use view::View;
