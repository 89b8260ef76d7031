//! TLS to clients: certificates, their choice by name, the handshake.

mod acme_challenges;
mod certificate;
mod handshake;
mod session_tickets;

pub(crate) use acme_challenges::Challenges;
pub(crate) use certificate::CertificateCache;
pub use certificate::{DefaultCertificate, InvalidCertificate};
pub(crate) use handshake::{Acceptor, handshake};
pub(crate) use session_tickets::Tickets;
