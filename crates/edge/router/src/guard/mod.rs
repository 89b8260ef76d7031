//! Protects the router from malformed, slow and abusive clients. Sits between a client's socket and hyper.

mod connection_limit;
mod connection_state;
mod half_closed;
mod http1_socket;
mod http1_validator;
mod http2_flood_detector;
mod http2_socket;
mod lingering_close;
mod write_timeout;

use tokio::net::TcpStream;

pub(crate) use connection_limit::{ConnectionLimiter, client};
pub(crate) use connection_state::{ConnectionState, RequestGuard};
pub(crate) use http1_socket::GuardedHttp1;
pub(crate) use http1_validator::{MAX_HEAD, MAX_HEADERS};
pub(crate) use http2_socket::GuardedHttp2;
#[cfg(fuzzing)]
pub(crate) use {http1_validator::Scanner, http2_flood_detector::FloodDetector};

/// A client connection, with or without TLS.
pub(crate) trait Connection {
    fn tcp(&self) -> &TcpStream;
}

/// Why a request is refused before it is routed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// HTTP/1.1 demands a `Host`.
    NoHost,
    Malformed(&'static str),
    HeadTooLarge,
}

/// Method of the placeholder for a refused request.
///
/// hyper gets it in place of the refused head, so that the error response is sent in pipeline order and by the usual
/// code. No client can send it: the scanner refuses it.
pub(crate) const REFUSED_METHOD: &str = "FLYNN-REFUSED";

/// The head that hyper gets instead of a refused one.
const PLACEHOLDER_HEAD: &[u8] = b"FLYNN-REFUSED / HTTP/1.1\r\nhost: refused\r\n\r\n";
