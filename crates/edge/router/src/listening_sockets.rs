//! The listening sockets of a router: bound here, or taken from the process that this one replaces.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use socket2::{Domain, Socket, Type};

/// Connections that wait to be accepted; the kernel lowers it to its own limit.
const BACKLOG: i32 = 65_535;
/// Pause before a port that could not be bound is tried again.
pub(crate) const BIND_RETRY_DELAY: Duration = Duration::from_millis(500);

/// All listening sockets of a router. Workers get duplicates, so that a socket is never closed by accident: the kernel
/// would reset the connections in its accept queue.
#[derive(Debug, Default)]
pub struct Sockets(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The predecessor's sockets that are not claimed yet.
    inherited: Vec<TcpListener>,
    open: BTreeMap<SocketAddr, Vec<TcpListener>>,
    is_held: bool,
}

impl Sockets {
    /// Takes the predecessor's sockets, which are matched to ports by their addresses.
    pub fn inherited(sockets: Vec<OwnedFd>) -> Self {
        let inherited = sockets.into_iter().map(TcpListener::from).collect();
        Self(Mutex::new(State { inherited, ..State::default() }))
    }

    /// Duplicates all open sockets.
    ///
    /// # Errors
    /// Fails if the process is out of file descriptors.
    pub fn duplicates(&self) -> io::Result<Vec<OwnedFd>> {
        let state = self.state();
        state.open.values().flatten().map(|socket| socket.try_clone().map(OwnedFd::from)).collect()
    }

    /// While sockets are being handed over, no new ones are bound: the other process would not know of them.
    pub fn hold(&self, hold: bool) {
        self.state().is_held = hold;
    }

    /// Listens on a port and splits its sockets into `shares` groups, one per worker. Uses open sockets first, then
    /// inherited ones, and binds only if there are neither.
    ///
    /// # Errors
    /// Fails if the port is in use, or would have to be bound during a handover.
    pub(crate) fn open(
        &self,
        ip: Option<IpAddr>,
        port: u16,
        shares: usize,
    ) -> io::Result<(SocketAddr, Vec<Vec<TcpListener>>)> {
        let mut state = self.state();
        let candidates: Vec<SocketAddr> = addresses(ip, port).collect();
        let existing = candidates.iter().find(|address| state.open.contains_key(address)).copied();
        let address = match existing {
            Some(address) => address,
            None => {
                let mut sockets = state.take_inherited(&candidates);
                if sockets.is_empty() {
                    if state.is_held {
                        let reason = "the sockets are being handed over to another process";
                        return Err(io::Error::new(io::ErrorKind::ResourceBusy, reason));
                    }
                    sockets = bind(&candidates, shares)?;
                }
                let address = sockets.first().ok_or(io::ErrorKind::AddrNotAvailable)?.local_addr()?;
                state.open.insert(address, sockets);
                address
            }
        };
        let sockets = &state.open[&address];
        let mut shared: Vec<Vec<TcpListener>> = (0..shares).map(|_| Vec::new()).collect();
        // Each socket has a worker, and each worker a socket.
        for number in 0..sockets.len().max(shares) {
            shared[number % shares].push(sockets[number % sockets.len()].try_clone()?);
        }
        Ok((address, shared))
    }

    /// Forgets a port. The kernel closes it when the last duplicate is gone.
    pub(crate) fn close(&self, ip: Option<IpAddr>, port: u16) {
        let mut state = self.state();
        for address in addresses(ip, port) {
            state.open.remove(&address);
        }
    }

    /// Drops the inherited sockets that were not claimed.
    pub(crate) fn drop_unclaimed(&self) {
        self.state().inherited.clear();
    }

    /// Drops all sockets.
    pub(crate) fn close_all(&self) {
        *self.state() = State::default();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl State {
    fn take_inherited(&mut self, candidates: &[SocketAddr]) -> Vec<TcpListener> {
        let is_candidate =
            |socket: &mut TcpListener| socket.local_addr().is_ok_and(|address| candidates.contains(&address));
        self.inherited.extract_if(.., is_candidate).collect()
    }
}

/// Returns the addresses to try in order. Without `ip`, these are the dual-stack wildcard and, for hosts without IPv6,
/// the IPv4 one.
pub(crate) fn addresses(ip: Option<IpAddr>, port: u16) -> impl Iterator<Item = SocketAddr> {
    let all = [IpAddr::V6(Ipv6Addr::UNSPECIFIED), IpAddr::V4(Ipv4Addr::UNSPECIFIED)];
    let ips = ip.map_or(all.to_vec(), |ip| vec![ip]);
    ips.into_iter().map(move |ip| SocketAddr::new(ip, port))
}

/// Binds `count` sockets to the first address that works.
fn bind(candidates: &[SocketAddr], count: usize) -> io::Result<Vec<TcpListener>> {
    let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for address in candidates {
        match bind_to(*address) {
            Ok(first) => {
                let address = first.local_addr()?; // has the port that the system chose
                let mut sockets = vec![first];
                for _ in 1..count {
                    sockets.push(bind_to(address)?);
                }
                return Ok(sockets);
            }
            Err(err) => failure = err,
        }
    }
    Err(failure)
}

/// Binds a listener that shares its port with those of other workers.
fn bind_to(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOOPBACK: Option<IpAddr> = Some(IpAddr::V4(Ipv4Addr::LOCALHOST));

    fn counts(shares: &[Vec<TcpListener>]) -> Vec<usize> {
        shares.iter().map(Vec::len).collect()
    }

    #[test]
    fn inherited_sockets_are_used_by_any_number_of_workers() {
        let first = Sockets::default();
        let (address, shares) = first.open(LOOPBACK, 0, 3).unwrap();
        assert_eq!(counts(&shares), [1, 1, 1]);
        for (workers, expected) in [(2, vec![2, 1]), (3, vec![1, 1, 1]), (4, vec![1, 1, 1, 1])] {
            let next = Sockets::inherited(first.duplicates().unwrap());
            let (same, shares) = next.open(LOOPBACK, address.port(), workers).unwrap();
            assert_eq!((same, counts(&shares)), (address, expected));
            assert_eq!(next.duplicates().unwrap().len(), 3);
        }
    }

    #[test]
    fn unclaimed_sockets_close_and_nothing_is_bound_during_a_handover() {
        let first = Sockets::default();
        let (address, shares) = first.open(LOOPBACK, 0, 1).unwrap();
        first.hold(true);
        assert!(first.open(LOOPBACK, 0, 1).is_err());
        assert!(first.open(LOOPBACK, address.port(), 1).is_ok(), "this one is open already");
        let next = Sockets::inherited(first.duplicates().unwrap());
        next.drop_unclaimed();
        first.close_all();
        drop(shares);
        assert!(std::net::TcpStream::connect(address).is_err());
    }
}
