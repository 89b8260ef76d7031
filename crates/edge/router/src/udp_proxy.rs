//! UDP routes. Each client has a session, which is a socket of its own to one backend.
//!
//! UDP has no end of a connection, so a session does not delay the stop of its backend. The client's next datagram then starts a
//! session with another backend. A datagram that cannot be sent at once is dropped, as on any full link.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use socket2::{Domain, SockRef, Socket, Type};
use tokio::net::UdpSocket;
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, info, warn};

use crate::backend::health::BackendFailure;
use crate::http::Traffic;
use crate::listening_sockets::BIND_RETRY_DELAY;
use crate::shared_state::{Shared, Snapshot};
use crate::udp_listener::{Flow, UdpListener};
use crate::validated_route::PortRoute;

const MAX_DATAGRAM_BYTES: usize = 65_535;
/// RFC 4787 asks a NAT to keep a silent session for at least this long, so clients expect that.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

thread_local! {
    /// A buffer for each session would take far more memory than all its other state.
    static REPLY_BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; MAX_DATAGRAM_BYTES]);
}

/// Forwards the datagrams of one port until this future is dropped.
pub(crate) async fn listen(shared: &Shared, port: u16) {
    let listener = loop {
        match UdpListener::bind(shared.settings.listen_tcp, port) {
            Ok(listener) => break Rc::new(listener),
            Err(err) => warn!(port, %err, "cannot bind the port of a UDP route"),
        }
        tokio::time::sleep(BIND_RETRY_DELAY).await;
    };
    info!(port, "listening for a UDP route");

    let mut proxy = Proxy { shared, port, listener, sessions: HashMap::new() };
    let mut buffer = vec![0; MAX_DATAGRAM_BYTES];
    let mut sweeps = tokio::time::interval(SWEEP_INTERVAL);
    loop {
        tokio::select! {
            received = proxy.listener.receive(&mut buffer) => {
                if let Err(err) = received.and_then(|(len, flow)| proxy.forward(flow, &buffer[..len])) {
                    debug!(port, %err, proxy = "udp", "dropped a datagram");
                }
            }
            _ = sweeps.tick() => proxy.sweep(),
        }
    }
}

struct Proxy<'a> {
    shared: &'a Shared,
    port: u16,
    listener: Rc<UdpListener>,
    /// Each with the task that forwards its replies.
    sessions: HashMap<Flow, (Rc<Session>, AbortOnDropHandle<()>)>,
}

impl Proxy<'_> {
    fn forward(&mut self, flow: Flow, datagram: &[u8]) -> io::Result<()> {
        let snapshot = self.shared.snapshot.load();
        let Some(route) = snapshot.udp.get(&self.port) else { return Ok(()) };
        let pinned = self.sessions.get(&flow).map(|(session, _)| session.backend);
        let Some(chosen) = route.service.choose(route.leader, pinned, &[]) else { return Ok(()) };

        if pinned != Some(chosen.0.address) {
            self.make_room(&snapshot);
            let session = Rc::new(Session::connect(route, chosen.0.address)?);
            let replies =
                tokio::task::spawn_local(Rc::clone(&session).forward_replies(Rc::clone(&self.listener), flow));
            self.sessions.insert(flow, (session, AbortOnDropHandle::new(replies)));
        }

        let (session, _) = &self.sessions[&flow];
        let sent = session.send(datagram);
        if sent.as_ref().is_err_and(|err| err.kind() == io::ErrorKind::ConnectionRefused) {
            chosen.0.record_failure(BackendFailure::Connect);
            self.sessions.remove(&flow);
        }
        sent
    }

    fn sweep(&mut self) {
        self.sessions.retain(|_, (session, _)| session.active_at.get().elapsed() < IDLE_TIMEOUT);
        // A new route makes the shares of the others smaller.
        self.make_room(&self.shared.snapshot.load());
    }

    /// Ends the sessions that have been silent for longest, if this route has used up its share of the router's sessions.
    fn make_room(&mut self, snapshot: &Snapshot) {
        let share = (self.shared.settings.limits.udp_sessions / snapshot.udp.len().max(1)).max(1);
        if self.sessions.len() < share {
            return;
        }

        // Ending an eighth at once spreads the cost of sorting over many new sessions.
        let kept = share * 7 / 8;
        let mut sessions: Vec<_> = self.sessions.drain().collect();
        sessions.sort_unstable_by_key(|(_, (session, _))| std::cmp::Reverse(session.active_at.get()));
        self.sessions.extend(sessions.into_iter().take(kept));
    }
}

/// It counts as one connection in the route's metrics.
struct Session {
    route: Arc<PortRoute>,
    backend: SocketAddr,
    socket: UdpSocket,
    active_at: Cell<Instant>,
    traffic: Traffic,
}

impl Session {
    fn connect(route: &Arc<PortRoute>, backend: SocketAddr) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(backend), Type::DGRAM, None)?;
        socket.set_nonblocking(true)?;
        socket.connect(&backend.into())?;
        let socket = UdpSocket::from_std(socket.into())?;

        route.metrics.start();
        Ok(Self {
            route: Arc::clone(route),
            backend,
            socket,
            active_at: Cell::new(Instant::now()),
            traffic: Traffic::default(),
        })
    }

    fn send(&self, datagram: &[u8]) -> io::Result<()> {
        // Tokio's `try_send` would fail until the runtime has polled the new socket.
        let len = SockRef::from(&self.socket).send(datagram)?;
        self.record(&self.traffic.to_backend, len);
        Ok(())
    }

    async fn forward_replies(self: Rc<Self>, listener: Rc<UdpListener>, flow: Flow) {
        while self.socket.readable().await.is_ok() {
            let forwarded = REPLY_BUFFER.with_borrow_mut(|buffer| {
                let len = self.socket.try_recv(buffer)?;
                listener.reply(flow, &buffer[..len])
            });
            if let Ok(len) = forwarded {
                self.record(&self.traffic.to_client, len);
            }

            // A backend that never stops sending must not keep the thread from other routes.
            tokio::task::coop::consume_budget().await;
        }
    }

    fn record(&self, total: &Cell<u64>, len: usize) {
        total.set(total.get() + len as u64);
        self.active_at.set(Instant::now());
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.route.metrics.finish_tcp(self.traffic.to_backend.get(), self.traffic.to_client.get());
    }
}
