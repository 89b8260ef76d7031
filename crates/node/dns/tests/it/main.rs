//! The server over real sockets.

mod forwarding;
mod malformed;
mod support;
mod takeover;
mod zone;
