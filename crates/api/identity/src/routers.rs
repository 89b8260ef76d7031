//! Keeps routers out of internal APIs.
//!
//! A router shares its host's addresses, so an API would take it for an operator. The host's firewall therefore gives the router's
//! connections to containers a short time to live, which the router cannot change.

use std::io;

use flynn_types::network::ROUTER_TTL;
use tokio::net::TcpListener;

/// Makes the kernel ignore the connections of routers to this listener.
pub fn close_to_routers(listener: &TcpListener) -> io::Result<()> {
    flynn_tcp::set_min_ttl(listener, ROUTER_TTL + 1)
}
