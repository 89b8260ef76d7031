//! `/host/connections`

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddrV4};
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use flynn_http::Failure;
use flynn_network::ResetNotice;
use flynn_types::error::ApiError;
use flynn_types::host::{ActiveJob, metadata};
use flynn_types::network::Connection;
use procfs::net::TcpState;
use procfs::process::Process;

use crate::host::Host;

/// Lists the connections that the jobs of apps have opened, as far as the kernel still knows them.
pub(super) async fn list(State(host): State<Arc<Host>>) -> Result<Json<BTreeSet<Connection>>, Failure> {
    let read = move || {
        let jobs = host.networked_jobs().into_iter().filter(|(_, active)| !active.job.is_system());
        jobs.filter_map(|(_, active)| of_job(&active)).flatten().collect()
    };
    Ok(Json(flynn_tasks::blocking(read).await.map_err(|err| ApiError::internal(err.to_string()))?))
}

/// Resets this host's ends of the connections that another host has dropped.
pub(super) async fn reset(
    State(host): State<Arc<Host>>,
    flynn_http::Json(notice): flynn_http::Json<ResetNotice>,
) -> Result<Json<()>, Failure> {
    let network = host.network().ok_or_else(|| ApiError::unavailable("the host has no network yet"))?;
    network.reset_connections(notice.dead_peers()).await;
    Ok(Json(()))
}

/// Returns `None` if the job does not run.
fn of_job(active: &ActiveJob) -> Option<Vec<Connection>> {
    let process = Process::new(active.pid?).ok()?;
    // Programs that use IPv6 sockets have their IPv4 connections there.
    let sockets = [process.tcp().ok()?, process.tcp6().unwrap_or_default()].concat();
    let listeners = sockets.iter().filter(|socket| socket.state == TcpState::Listen);
    let own_ports: BTreeSet<_> = listeners.map(|socket| socket.local_address.port()).collect();
    let outgoing = sockets.iter().filter(|socket| !own_ports.contains(&socket.local_address.port()));
    let connections = outgoing.filter_map(|socket| {
        let IpAddr::V4(ip) = socket.remote_address.ip().to_canonical() else { return None };
        let destination = SocketAddrV4::new(ip, socket.remote_address.port());
        Some(Connection { app: active.job.meta(metadata::APP).to_owned(), destination, destination_app: None })
    });
    Some(connections.collect())
}
