//! The listening sockets that outlive a node and are handed to the next daemon.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use anyhow::{Context as _, bail};
use flynn_handover::InheritedFds;
use socket2::{Domain, Protocol, Socket, Type};

use super::options::DISCOVERD_PORT;
use super::settings::Settings;

pub(super) const HTTP: &str = "http";
pub(super) const DISCOVERD: &str = "discoverd";
pub(super) const CONTROL: &str = "control";
const BACKLOG: i32 = 4096;

/// Sockets of the host API and of discoverd.
#[derive(Debug, Default)]
pub(super) struct Sockets {
    pub(super) http: Vec<TcpListener>,
    pub(super) discoverd: Vec<TcpListener>,
}

impl Sockets {
    /// Binds to all addresses or, with `--listen-ip`, to that one and to loopback for the operator's commands.
    pub(super) fn bind(settings: &Settings) -> anyhow::Result<Self> {
        let addresses: Vec<IpAddr> = match settings.listen_ip {
            None => vec![IpAddr::V4(Ipv4Addr::UNSPECIFIED)],
            Some(ip) if ip.is_loopback() => vec![ip],
            Some(ip) => vec![ip, IpAddr::V4(Ipv4Addr::LOCALHOST)],
        };
        let listen = |port: u16, what: &str| -> anyhow::Result<Vec<TcpListener>> {
            let bound = addresses.iter().map(|ip| listen((*ip, port).into()));
            bound.collect::<io::Result<_>>().with_context(|| format!("listen on port {port} for {what}"))
        };
        Ok(Self {
            http: listen(settings.options.http_port, "the host API")?,
            discoverd: listen(DISCOVERD_PORT, "discoverd")?,
        })
    }

    /// Duplicates the sockets for a node.
    pub(super) fn try_clone(&self) -> io::Result<Self> {
        let clone = |listeners: &[TcpListener]| listeners.iter().map(TcpListener::try_clone).collect::<io::Result<_>>();
        Ok(Self { http: clone(&self.http)?, discoverd: clone(&self.discoverd)? })
    }

    /// Returns named duplicates, in the order in which a new daemon receives them.
    pub(super) fn to_pass(&self, control: OwnedFd) -> io::Result<Vec<(&'static str, OwnedFd)>> {
        let Self { http, discoverd } = self.try_clone()?;
        let mut http = http.into_iter().map(|listener| (HTTP, OwnedFd::from(listener)));
        let mut all: Vec<_> = http.next().into_iter().collect();
        // Descriptors 3 and 4 match those that the Go daemon passes.
        all.push((CONTROL, control));
        all.extend(http);
        all.extend(discoverd.into_iter().map(|listener| (DISCOVERD, OwnedFd::from(listener))));
        Ok(all)
    }
}

/// The sockets that a new daemon inherits from its predecessor.
#[derive(Debug)]
pub(super) struct InheritedSockets {
    pub(super) sockets: Sockets,
    pub(super) control: UnixStream,
}

/// Takes the inherited sockets. Returns `None` if this daemon replaces no other.
pub(super) fn inherited() -> anyhow::Result<Option<InheritedSockets>> {
    let Ok(names) = std::env::var(flynn_handover::NAMES) else { return Ok(None) };
    let mut passed = InheritedFds::new(&names);
    let mut sockets = Sockets::default();
    let mut control = None;
    for (index, name) in passed.names().to_vec().into_iter().enumerate() {
        match name.as_str() {
            HTTP => sockets.http.push(passed.listener(index)?),
            DISCOVERD => sockets.discoverd.push(passed.listener(index)?),
            CONTROL => control = Some(passed.stream(index)?),
            other => bail!("unknown descriptor {other:?} was passed"),
        }
    }
    Ok(Some(InheritedSockets { sockets, control: control.context("no control socket was passed")? }))
}

/// Listens with `SO_REUSEADDR` and a backlog that is long enough to bridge a replacement.
pub(super) fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM.nonblocking().cloexec(), Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into()).map_err(|err| io::Error::new(err.kind(), format!("{address}: {err}")))?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}
