//! The device's UDP socket. It passes up to 64 datagrams per system call (GSO and GRO).

use std::io::{self, IoSliceMut};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket};

use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::net::sockopt;

/// The largest payload of UDP over IPv4, which also limits a batch.
const MAX_BATCH_BYTES: usize = 65_507;
/// Far more than the kernel queues for a dead host, whose datagrams would otherwise block those to all others.
const BUFFER_BYTES: usize = 4 << 20;

pub(crate) struct Socket {
    socket: UdpSocket,
    state: UdpSocketState,
}

/// Datagrams to one peer. All but the last have the same length.
#[derive(Default)]
pub(crate) struct Batch {
    bytes: Vec<u8>,
    segment: usize,
}

impl Socket {
    pub(crate) fn bind(port: u16) -> io::Result<Self> {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))?;
        let state = UdpSocketState::new((&socket).into())?;
        // Routers on a path with a smaller MTU must fragment, as for the kernel's device.
        sockopt::set_ip_mtu_discover(&socket, sockopt::Ipv4PathMtuDiscovery::DONT)?;
        // A host that is itself a container keeps the default sizes.
        let _ = sockopt::set_socket_send_buffer_size_force(&socket, BUFFER_BYTES);
        let _ = sockopt::set_socket_recv_buffer_size_force(&socket, BUFFER_BYTES);
        Ok(Self { socket, state })
    }

    /// Errors count as packet loss.
    pub(crate) fn send(&self, datagram: &[u8], to: SocketAddrV4) {
        let _ = self.socket.send_to(datagram, to);
    }

    /// Adds a datagram to the batch, which is sent first if the datagram does not fit.
    pub(crate) fn push(&self, batch: &mut Batch, datagram: &[u8], to: SocketAddrV4) {
        let fits = datagram.len() <= batch.segment
            && batch.bytes.len().is_multiple_of(batch.segment)
            && batch.bytes.len() + datagram.len() <= MAX_BATCH_BYTES
            && batch.bytes.len() < batch.segment * self.state.max_gso_segments();
        if !fits {
            self.flush(batch, to);
            batch.segment = datagram.len();
        }
        batch.bytes.extend_from_slice(datagram);
    }

    pub(crate) fn flush(&self, batch: &mut Batch, to: SocketAddrV4) {
        let (contents, segment_size) = (batch.bytes.as_slice(), Some(batch.segment));
        let transmit = Transmit { destination: to.into(), ecn: None, contents, segment_size, src_ip: None };
        // A batch is never fragmented, and some network cards take none.
        if contents.len() <= batch.segment || self.state.try_send((&self.socket).into(), &transmit).is_err() {
            contents.chunks(batch.segment.max(1)).for_each(|datagram| self.send(datagram, to));
        }
        batch.bytes.clear();
    }

    /// Waits for datagrams from one sender.
    pub(crate) fn receive<'a>(&self, buffer: &'a mut [u8]) -> (SocketAddr, impl Iterator<Item = &'a [u8]> + use<'a>) {
        let mut meta = [RecvMeta::default()];
        while self.state.recv((&self.socket).into(), &mut [IoSliceMut::new(buffer)], &mut meta).is_err() {
            let _ = poll(&mut [PollFd::new(&self.socket, PollFlags::IN)], None); // an interruption only repeats the loop
        }
        let [RecvMeta { addr, len, stride, .. }] = meta;
        (addr, buffer[..len].chunks(stride.max(1)))
    }
}
