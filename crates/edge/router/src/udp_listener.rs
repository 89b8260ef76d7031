//! The public socket of a UDP route.
//!
//! A client accepts a reply only from the address to which it has sent. On a host with several addresses, the kernel may choose
//! another one. So this socket reads the destination of each datagram, and sets it as the source of the replies.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::AsRawFd as _;

use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
};
use socket2::{Domain, Socket, Type};
use tokio::io::Interest;
use tokio::net::UdpSocket;

use crate::listening_sockets::addresses;

/// A client's address, and the address of this host to which it sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Flow {
    client: SocketAddr,
    local: IpAddr,
}

pub(crate) struct UdpListener(UdpSocket);

impl UdpListener {
    /// Binds the port on `ip`, or on all addresses.
    pub(crate) fn bind(ip: Option<IpAddr>, port: u16) -> io::Result<Self> {
        let mut result = Err(io::ErrorKind::AddrNotAvailable.into());
        for address in addresses(ip, port) {
            result = result.or_else(|_| Self::bind_to(address));
        }
        result
    }

    fn bind_to(address: SocketAddr) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
        if address.is_ipv6() {
            socket.set_only_v6(false)?;
            setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?;
        } else {
            setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?;
        }

        // A new router binds the port while its predecessor still has it.
        socket.set_reuse_port(true)?;
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())?;
        UdpSocket::from_std(socket.into()).map(Self)
    }

    /// Waits for a datagram, and returns its length and its flow.
    pub(crate) async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, Flow)> {
        self.0.async_io(Interest::READABLE, || self.try_receive(buffer)).await
    }

    fn try_receive(&self, buffer: &mut [u8]) -> io::Result<(usize, Flow)> {
        let mut control = nix::cmsg_space!(in6_pktinfo);
        let mut parts = [IoSliceMut::new(buffer)];
        let message =
            recvmsg::<SockaddrStorage>(self.0.as_raw_fd(), &mut parts, Some(&mut control), MsgFlags::empty())?;

        let sender = message.address.ok_or(io::ErrorKind::InvalidData)?;
        let flow = match (message.cmsgs()?.next(), sender.as_sockaddr_in(), sender.as_sockaddr_in6()) {
            (Some(ControlMessageOwned::Ipv4PacketInfo(info)), Some(client), _) => {
                Flow { client: (*client).into(), local: Ipv4Addr::from(info.ipi_spec_dst.s_addr.to_ne_bytes()).into() }
            }
            (Some(ControlMessageOwned::Ipv6PacketInfo(info)), _, Some(client)) => {
                Flow { client: (*client).into(), local: info.ipi6_addr.s6_addr.into() }
            }
            _ => return Err(io::ErrorKind::InvalidData.into()),
        };
        Ok((message.bytes, flow))
    }

    /// Sends a datagram to a client. Fails instead of waiting if the socket's buffer is full.
    pub(crate) fn reply(&self, flow: Flow, datagram: &[u8]) -> io::Result<usize> {
        let client = SockaddrStorage::from(flow.client);
        let send = |source: ControlMessage<'_>| {
            Ok(sendmsg(self.0.as_raw_fd(), &[IoSlice::new(datagram)], &[source], MsgFlags::empty(), Some(&client))?)
        };

        match flow.local {
            IpAddr::V4(ip) => {
                let source = in_addr { s_addr: u32::from_ne_bytes(ip.octets()) };
                send(ControlMessage::Ipv4PacketInfo(&in_pktinfo {
                    ipi_ifindex: 0,
                    ipi_spec_dst: source,
                    ipi_addr: source,
                }))
            }
            IpAddr::V6(ip) => {
                let source = in6_addr { s6_addr: ip.octets() };
                send(ControlMessage::Ipv6PacketInfo(&in6_pktinfo { ipi6_ifindex: 0, ipi6_addr: source }))
            }
        }
    }
}
