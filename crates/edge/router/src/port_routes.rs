//! TCP and UDP routes have one listener each, which is bound while the route exists.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::shared_state::Snapshot;
use crate::worker_context::Worker;
use crate::{tcp_proxy, udp_proxy};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Protocol {
    Tcp,
    Udp,
}

/// Opens and closes listeners to match this worker's routes, until the router drains.
pub(crate) async fn serve(
    worker: Rc<Worker>,
    mut changed: watch::Receiver<()>,
    mut opened_early: Vec<u16>,
    index: usize,
    worker_count: usize,
) {
    let mut listeners: BTreeMap<(Protocol, u16), DropGuard> = BTreeMap::new();
    let mut running = JoinSet::new();
    let draining = worker.shared.draining.clone();
    let is_own = |port: u16| usize::from(port) % worker_count == index;
    loop {
        let ports = routed_ports(&worker.shared.snapshot.load());

        // The route of such a port may have gone before this worker's first pass.
        for port in opened_early.drain(..).filter(|port| is_own(*port) && !ports.contains(&(Protocol::Tcp, *port))) {
            worker.sockets.close(worker.shared.settings.listen_tcp, port);
        }
        listeners.retain(|&(protocol, port), _| {
            let has_route = ports.contains(&(protocol, port));
            if !has_route && protocol == Protocol::Tcp {
                worker.sockets.close(worker.shared.settings.listen_tcp, port);
            }
            has_route
        });

        for (protocol, port) in ports.into_iter().filter(|(_, port)| is_own(*port)) {
            listeners.entry((protocol, port)).or_insert_with(|| {
                let stop = CancellationToken::new();
                running.spawn_local(stop.clone().run_until_cancelled_owned(listen(Rc::clone(&worker), protocol, port)));
                stop.drop_guard()
            });
        }

        tokio::select! {
            change = changed.changed() => if change.is_err() { return },
            () = draining.cancelled() => break,
            Some(_ended) = running.join_next() => {}
        }
    }

    // Connections in the accept queues are still served.
    while running.join_next().await.is_some() {}
}

fn routed_ports(snapshot: &Snapshot) -> BTreeSet<(Protocol, u16)> {
    let tcp = snapshot.tcp.keys().map(|port| (Protocol::Tcp, *port));
    let udp = snapshot.udp.keys().map(|port| (Protocol::Udp, *port));
    tcp.chain(udp).collect()
}

async fn listen(worker: Rc<Worker>, protocol: Protocol, port: u16) {
    match protocol {
        Protocol::Tcp => tcp_proxy::listen(worker, port).await,
        Protocol::Udp => {
            worker.shared.draining.run_until_cancelled(udp_proxy::listen(&worker.shared, port)).await;
        }
    }
}
