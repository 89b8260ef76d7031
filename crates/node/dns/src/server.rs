//! The server: sockets, tasks and what they share.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::os::fd::{AsFd as _, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use socket2::{Domain, Protocol, Socket, Type};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::directory::Directory;
use crate::forward::Forwarder;
use crate::wire::{
    CLASS_ANY, CLASS_IN, InvalidQuery, MAX_EDNS_LEN, MAX_UDP_LEN, Query, ResponseWriter, error_reply, rcode,
};
use crate::zone::{Scratch, Transport, Zone, respond_with_addresses};
use crate::{tcp, udp};

/// Receive buffer of the UDP socket in bytes. It holds a burst of thousands of queries while the loop is busy.
const RECEIVE_BUFFER: usize = 1 << 20;
/// How long queries in flight may take to finish during shutdown.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(2);
/// The longest wait for a new leader. The resolvers of glibc, musl and Go give an attempt five seconds.
const LEADER_TIMEOUT: Duration = Duration::from_secs(4);
/// Short, because it adds to the pause that an app sees.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Further queries for leaders are answered at once, so that half of the room for waiting UDP queries stays free for other names.
const MAX_LEADER_WAITS: usize = udp::MAX_WAITING_QUERIES / 2;
/// Ports tried until one is free for both UDP and TCP.
const PORT_ATTEMPTS: usize = 20;

/// Listen addresses and upstream resolvers.
#[derive(Debug)]
pub struct DnsConfig {
    /// Addresses to bind, for UDP and TCP; others may bind the same ones at the same time (`SO_REUSEPORT`).
    pub listen: Vec<SocketAddr>,
    /// Bound sockets inherited from a predecessor process.
    pub udp: Vec<UdpSocket>,
    pub tcp: Vec<TcpListener>,
    /// Resolvers for names outside the zone, in order of preference. Own addresses are left out.
    pub upstreams: Vec<SocketAddr>,
    /// The zone.
    pub domain: String,
}

impl Default for DnsConfig {
    fn default() -> Self {
        Self {
            listen: Vec::new(),
            udp: Vec::new(),
            tcp: Vec::new(),
            upstreams: Vec::new(),
            domain: "discoverd".to_owned(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum DnsError {
    #[error("listen for DNS on {address} ({protocol})")]
    Bind {
        address: SocketAddr,
        protocol: &'static str,
        #[source]
        err: io::Error,
    },
    #[error("adopt an inherited DNS socket")]
    Adopt(#[source] io::Error),
}

/// Duplicates of the server's sockets, to be passed to a successor.
#[derive(Debug)]
pub struct Sockets {
    pub udp: Vec<OwnedFd>,
    pub tcp: Vec<OwnedFd>,
}

/// Counters since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// Queries that were handled locally, mainly for discoverd names.
    pub local: u64,
    /// Queries for other names, including cache hits.
    pub forwarded: u64,
    pub cached: u64,
    /// Forwarded queries that no upstream responded to.
    pub failed: u64,
    /// Packets that were not valid queries.
    pub malformed: u64,
}

/// A running DNS server. Stops when dropped.
pub struct DnsServer {
    shared: Arc<Shared>,
    udp: Vec<Arc<UdpSocket>>,
    tcp: Vec<Arc<tokio::net::TcpListener>>,
    shutdown: Shutdown,
    tasks: TaskTracker,
}

/// The two phases of shutting down the server's tasks.
#[derive(Clone, Default)]
pub(crate) struct Shutdown {
    /// Stops accepting queries.
    pub(crate) stop: CancellationToken,
    /// Aborts the queries still in flight.
    pub(crate) abort: CancellationToken,
}

impl std::fmt::Debug for DnsServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DnsServer").field("udp", &self.udp).field("tcp", &self.tcp).finish_non_exhaustive()
    }
}

impl DnsServer {
    /// Binds and serves. Must be called in a Tokio runtime.
    pub fn start(config: DnsConfig, directory: Arc<dyn Directory>) -> Result<Self, DnsError> {
        let (mut udp, mut tcp) = (config.udp, config.tcp);
        for address in config.listen {
            let (datagrams, connections) = bind(address)?;
            udp.push(datagrams);
            tcp.push(connections);
        }
        let udp = udp.into_iter().map(adopt_udp).collect::<io::Result<Vec<_>>>().map_err(DnsError::Adopt)?;
        let tcp = tcp.into_iter().map(adopt_tcp).collect::<io::Result<Vec<_>>>().map_err(DnsError::Adopt)?;
        let own = udp.iter().filter_map(|socket| socket.local_addr().ok());
        let own = own.chain(tcp.iter().filter_map(|listener| listener.local_addr().ok())).collect();
        let forwarder = Forwarder::new(own);
        forwarder.set_upstreams(config.upstreams);
        let shared = Arc::new(Shared::new(&config.domain, directory, forwarder));
        let shutdown = Shutdown::default();
        let tasks = TaskTracker::new();
        for socket in &udp {
            tasks.spawn(udp::serve(Arc::clone(&shared), Arc::clone(socket), tasks.clone(), shutdown.clone()));
        }
        for listener in &tcp {
            tasks.spawn(tcp::serve(Arc::clone(&shared), Arc::clone(listener), tasks.clone(), shutdown.clone()));
        }
        Ok(Self { shared, udp, tcp, shutdown, tasks })
    }

    /// Duplicates all sockets for a successor. Both servers handle queries until this one shuts down.
    pub fn sockets(&self) -> io::Result<Sockets> {
        Ok(Sockets {
            udp: self.udp.iter().map(|socket| socket.as_fd().try_clone_to_owned()).collect::<io::Result<_>>()?,
            tcp: self.tcp.iter().map(|socket| socket.as_fd().try_clone_to_owned()).collect::<io::Result<_>>()?,
        })
    }

    /// Replaces the upstreams, for example after `/etc/resolv.conf` was changed.
    pub fn set_upstreams(&self, upstreams: Vec<SocketAddr>) {
        self.shared.forwarder.set_upstreams(upstreams);
    }

    /// The upstreams in use.
    pub fn upstreams(&self) -> Vec<SocketAddr> {
        self.shared.forwarder.upstreams().to_vec()
    }

    pub fn statistics(&self) -> Statistics {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Statistics {
            local: count(&self.shared.local),
            forwarded: count(&self.shared.forwarded),
            cached: count(&self.shared.forwarder.hits),
            failed: count(&self.shared.forwarder.failures),
            malformed: count(&self.shared.malformed),
        }
    }

    /// Stops accepting queries and waits up to two seconds for those in flight. New queries stay queued in the sockets
    /// for a successor.
    pub async fn shutdown(self) {
        self.shutdown.stop.cancel();
        self.tasks.close();
        if tokio::time::timeout(SHUTDOWN_GRACE_PERIOD, self.tasks.wait()).await.is_err() {
            self.shutdown.abort.cancel();
            self.tasks.wait().await;
        }
    }
}

impl Drop for DnsServer {
    fn drop(&mut self) {
        self.shutdown.stop.cancel();
        self.shutdown.abort.cancel();
    }
}

/// Binds UDP and TCP to one address. With port 0, both get the same free port.
fn bind(address: SocketAddr) -> Result<(UdpSocket, TcpListener), DnsError> {
    let mut attempt = 0;
    loop {
        let err = |protocol| move |err| DnsError::Bind { address, protocol, err };
        let udp: UdpSocket = open(address, Type::DGRAM).map_err(err("UDP"))?.into();
        let bound = udp.local_addr().map_err(err("UDP"))?;
        match open(bound, Type::STREAM) {
            Ok(tcp) => return Ok((udp, tcp.into())),
            Err(taken) if address.port() == 0 && attempt < PORT_ATTEMPTS => {
                tracing::debug!(err = %taken, "port is taken for TCP, trying another");
                attempt += 1;
            }
            Err(failure) => return Err(err("TCP")(failure)),
        }
    }
}

fn open(address: SocketAddr, kind: Type) -> io::Result<Socket> {
    let protocol = if kind == Type::DGRAM { Protocol::UDP } else { Protocol::TCP };
    let socket = Socket::new(Domain::for_address(address), kind, Some(protocol))?;
    socket.set_reuse_port(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    if kind == Type::STREAM {
        socket.set_reuse_address(true)?;
    } else {
        let _ = socket.set_recv_buffer_size(RECEIVE_BUFFER); // the system's limit will do
    }
    socket.bind(&address.into())?;
    if kind == Type::STREAM {
        socket.listen(1024)?;
    }
    Ok(socket)
}

fn adopt_udp(socket: UdpSocket) -> io::Result<Arc<UdpSocket>> {
    socket.set_nonblocking(true)?;
    Ok(Arc::new(socket))
}

fn adopt_tcp(listener: TcpListener) -> io::Result<Arc<tokio::net::TcpListener>> {
    listener.set_nonblocking(true)?;
    Ok(Arc::new(tokio::net::TcpListener::from_std(listener)?))
}

/// State shared by all tasks.
pub(crate) struct Shared {
    zone: Zone,
    directory: Arc<dyn Directory>,
    forwarder: Forwarder,
    leader_waits: Semaphore,
    local: AtomicU64,
    forwarded: AtomicU64,
    malformed: AtomicU64,
}

/// The outcome of handling a packet locally.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    /// The response is in the buffer.
    Ready,
    /// The query has to wait for the upstreams or for a new leader.
    Later,
    /// The packet is dropped.
    None,
}

impl Shared {
    pub(crate) fn new(domain: &str, directory: Arc<dyn Directory>, forwarder: Forwarder) -> Self {
        Self {
            zone: Zone::new(domain),
            directory,
            forwarder,
            leader_waits: Semaphore::new(MAX_LEADER_WAITS),
            local: AtomicU64::new(0),
            forwarded: AtomicU64::new(0),
            malformed: AtomicU64::new(0),
        }
    }

    /// Handles a packet as far as possible without waiting.
    pub(crate) fn reply(
        &self,
        packet: &[u8],
        client: IpAddr,
        transport: Transport,
        scratch: &mut Scratch,
        out: &mut Vec<u8>,
    ) -> Reply {
        let query = match Query::parse(packet) {
            Ok(query) => query,
            Err(invalid) => {
                self.malformed.fetch_add(1, Ordering::Relaxed);
                let InvalidQuery::Code(code) = invalid else { return Reply::None };
                error_reply(packet, code, out);
                return Reply::Ready;
            }
        };
        if self.awaits_leader(&query) {
            return Reply::Later;
        }
        self.reply_now(&query, client, transport, scratch, out)
    }

    fn awaits_leader(&self, query: &Query<'_>) -> bool {
        self.zone.leader_asked_for(query).is_some_and(|service| self.directory.is_changing_leader(service))
    }

    /// Answers from the directory or the cache, if the name is there.
    fn reply_now(
        &self,
        query: &Query<'_>,
        client: IpAddr,
        transport: Transport,
        scratch: &mut Scratch,
        out: &mut Vec<u8>,
    ) -> Reply {
        let limit = max_response_len(query, transport);
        let available = self.forwarder.is_available();
        let prefix_labels = query.name.labels_before(&self.zone.labels);
        let private =
            if prefix_labels.is_none() { self.directory.private_name(client, &query.name.text()) } else { None };
        if prefix_labels.is_none() && private.is_none() && available {
            self.forwarded.fetch_add(1, Ordering::Relaxed);
            let cached = self.forwarder.write_cached(query, transport, limit, out);
            return if cached { Reply::Ready } else { Reply::Later };
        }
        let mut response = ResponseWriter::new(query, limit, available, out);
        match prefix_labels {
            _ if query.edns.is_some_and(|edns| edns.version != 0) => response.bad_version(),
            None => match private {
                Some(addresses) => respond_with_addresses(query, addresses, &mut response),
                None => response.code(rcode::SERVFAIL),
            },
            Some(_) if !matches!(query.qclass, CLASS_IN | CLASS_ANY) => response.code(rcode::REFUSED),
            Some(prefix_labels) => {
                self.zone.respond(query, prefix_labels, transport, &*self.directory, scratch, &mut response);
            }
        }
        response.finish();
        self.local.fetch_add(1, Ordering::Relaxed);
        Reply::Ready
    }

    /// Handles a packet for which [`Shared::reply`] returned [`Reply::Later`], and returns the response.
    pub(crate) async fn reply_later(&self, packet: &[u8], client: IpAddr, transport: Transport) -> Vec<u8> {
        let mut out = Vec::new();
        let Ok(query) = Query::parse(packet) else { return out };
        if self.zone.leader_asked_for(&query).is_some() {
            let deadline = Instant::now() + LEADER_TIMEOUT;
            let permit = self.leader_waits.try_acquire();
            while permit.is_ok() && self.awaits_leader(&query) && Instant::now() < deadline {
                tokio::time::sleep(LEADER_POLL_INTERVAL).await;
            }
            self.reply_now(&query, client, transport, &mut Scratch::default(), &mut out);
            return out;
        }

        let limit = max_response_len(&query, transport);
        match self.forwarder.forward(&query, transport, limit).await {
            Ok(response) => response,
            Err(code) => {
                let mut response = ResponseWriter::new(&query, limit, true, &mut out);
                response.code(code);
                response.finish();
                out
            }
        }
    }
}

/// Returns the maximum length of the response to a query, in bytes.
fn max_response_len(query: &Query<'_>, transport: Transport) -> usize {
    match (transport, query.edns) {
        (Transport::Tcp, _) => usize::from(u16::MAX),
        (Transport::Udp, None) => MAX_UDP_LEN,
        (Transport::Udp, Some(edns)) => usize::from(edns.payload_len.min(MAX_EDNS_LEN)).max(MAX_UDP_LEN),
    }
}
