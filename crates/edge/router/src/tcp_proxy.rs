//! Proxies the connections of a TCP route.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use flynn_tcp::MonitoredStream;
use tokio::io::AsyncWriteExt as _;
use tracing::{debug, info, warn};

use crate::accept_loop::{ClientSocket, accept_all};
use crate::backend::health::{BackendFailure, InFlight};
use crate::backend::{dial, monitored};
use crate::http::{Traffic, copy_both_ways};
use crate::listening_sockets::BIND_RETRY_DELAY;
use crate::proxy_protocol::header;
use crate::shared_state::Shared;
use crate::validated_route::PortRoute;
use crate::watchdog::Activity;
use crate::worker_context::Worker;

/// Accepts connections on one port. Each looks up the route, so a change applies to the next connection.
pub(crate) async fn listen(worker: Rc<Worker>, port: u16) {
    let bound = worker.shared.draining.run_until_cancelled(bind(&worker, port)).await;
    let Some(listeners) = bound else { return };
    info!(port, "listening for a TCP route");
    let accepting = listeners
        .into_iter()
        .map(|listener| accept_all(&worker, listener, port, |accepted| connection(Rc::clone(&worker), accepted, port)));
    futures_util::future::join_all(accepting).await;
}

/// Binds a port, however long it takes until it is free.
async fn bind(worker: &Worker, port: u16) -> Vec<TcpListener> {
    loop {
        match worker.sockets.open(worker.shared.settings.listen_tcp, port, 1) {
            Ok((_, shares)) => return shares.into_iter().flatten().collect(),
            Err(err) => warn!(port, %err, "error binding to port (check if another service is listening on it)"),
        }
        tokio::time::sleep(BIND_RETRY_DELAY).await;
    }
}

/// Proxies a client to the first backend that accepts. Closes the client's connection if none does.
async fn connection(worker: Rc<Worker>, accepted: ClientSocket, port: u16) {
    let ClientSocket { stream: mut client, peer, .. } = accepted;
    let shared = &worker.shared;
    worker.heartbeat.set_activity(Activity::Tcp);
    let Some(route) = shared.snapshot.load().tcp.get(&port).cloned() else { return };
    let mut record = ConnectionRecord::new(shared, &route, peer);
    let Some((in_flight, mut backend)) = connect(shared, &route).await else { return };
    record.backend = Some(in_flight);
    let joined = async {
        if let Some(version) = route.proxy_header {
            backend.write_all(&header(version, peer, client.local_addr()?)).await?;
        }
        copy_both_ways(&mut client, &mut backend, &record.traffic).await
    };
    let result: Option<io::Result<()>> = shared.force_close.run_until_cancelled(joined).await;
    if let Some(Err(err)) = result {
        let host_addr = record.backend.as_ref().map(|backend| backend.0.address.to_string());
        debug!(client_addr = %peer, host_addr, %err, proxy = "tcp", "connection failed");
    }
}

/// Tries each backend once and returns the first that accepts.
async fn connect(shared: &Shared, route: &PortRoute) -> Option<(InFlight, MonitoredStream)> {
    let mut tried = Vec::new();
    loop {
        let in_flight = route.service.choose(route.leader, None, &tried)?;
        let backend = Arc::clone(&in_flight.0);
        let is_only_backend = tried.is_empty() && !route.service.has_other_healthy(route.leader, &tried, backend.id);
        match dial(backend.address, shared.settings.limits.dial_timeout(is_only_backend)).await {
            Ok(stream) => {
                backend.record_success();
                return Some((in_flight, monitored(stream)));
            }
            Err(err) => {
                backend.record_failure(BackendFailure::Connect);
                shared.metrics.dials_failed.inc();
                let service = &*route.service.name;
                warn!(service, addr = %backend.address, %err, attempt = tried.len(), proxy = "tcp", "dial failed");
                tried.push(backend.id);
            }
        }
    }
}

/// Counts a connection in the metrics, and writes it to the access log on drop.
struct ConnectionRecord<'a> {
    shared: &'a Shared,
    route: &'a PortRoute,
    peer: SocketAddr,
    start: Instant,
    backend: Option<InFlight>,
    traffic: Traffic,
}

impl<'a> ConnectionRecord<'a> {
    fn new(shared: &'a Shared, route: &'a PortRoute, peer: SocketAddr) -> Self {
        shared.metrics.tcp_connections.inc();
        route.metrics.start();
        Self { shared, route, peer, start: Instant::now(), backend: None, traffic: Traffic::default() }
    }
}

impl Drop for ConnectionRecord<'_> {
    fn drop(&mut self) {
        let (received, sent) = (self.traffic.to_backend.get(), self.traffic.to_client.get());
        self.shared.metrics.tcp_connections.dec();
        self.route.metrics.finish_tcp(received, sent);
        if !self.shared.settings.access_log {
            return;
        }
        info!(
            target: "flynn_router::access",
            service = &*self.route.service.name,
            route = &*self.route.id,
            client_addr = %self.peer,
            job.id = self.backend.as_ref().map(|backend| &*backend.0.instance.job_id),
            addr = self.backend.as_ref().map(|backend| backend.0.address.to_string()),
            received_bytes = received,
            sent_bytes = sent,
            duration = ?self.start.elapsed(),
            proxy = "tcp",
            "connection complete"
        );
    }
}
