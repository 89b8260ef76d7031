//! Registers the router as `router-api` and `router-http` in discoverd.

use std::net::{IpAddr, SocketAddr};

use flynn_discoverd_client::{Client, Registration, own_instance};
use flynn_router::RunningRouter;
use tracing::warn;

/// Registers the API and the first HTTP port, or the first HTTPS port without one. Heartbeats continue until the
/// registrations are dropped.
pub(super) fn register(
    client: &Client,
    serving: &RunningRouter,
    vars: impl Fn(&str) -> Option<String>,
) -> Vec<Registration> {
    let ip: Option<IpAddr> = ["EXTERNAL_IP", "LISTEN_IP"].into_iter().find_map(|name| vars(name)?.parse().ok());
    let Some(ip) = ip else {
        warn!("cannot register in discoverd: set EXTERNAL_IP or LISTEN_IP");
        return Vec::new();
    };
    let services = [("router-api", serving.api_address()), ("router-http", serving.addresses().first().copied())];
    let registered = services.into_iter().filter_map(|(service, address)| {
        let address = SocketAddr::new(ip, address?.port()).to_string();
        Some(client.register(service, own_instance("http", &address, &vars)))
    });
    registered.collect()
}
