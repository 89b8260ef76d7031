//! Lists and closes the TCP sockets of other processes, as `ss -K` does. The messages are those of sock_diag(7).

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddrV4};
use std::time::Duration;

use nix::libc;
use rtnetlink::sys::{Socket, SocketAddr};

const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
const NLM_F_REQUEST: u16 = 0x1;
const NLM_F_ACK: u16 = 0x4;
const NLM_F_DUMP: u16 = 0x300;
/// The attribute that holds a `struct tcp_info`.
const INET_DIAG_INFO: u16 = 2;

const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const IPPROTO_TCP: u8 = 6;
const SYN_SENT: u8 = 2;
/// A bit for each state in which a process may wait for its peer: established, connecting and half closed.
const OPEN_STATES: u32 = 1 << 1 | 1 << SYN_SENT | 1 << 4 | 1 << 5 | 1 << 8;

/// The sizes of `struct nlmsghdr`, `struct inet_diag_sockid` and `struct inet_diag_msg`.
const HEADER_BYTES: usize = 16;
const ID_BYTES: usize = 48;
const DESCRIPTION_BYTES: usize = 72;
/// The offset of `tcpi_last_data_recv` in `struct tcp_info`.
const LAST_DATA_RECEIVED: usize = 52;
/// The kernel sends a dump in parts of at most 32 KiB.
const BUFFER_BYTES: usize = 64 << 10;

/// A connection to an IPv4 address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TcpSocket {
    pub(crate) peer: SocketAddrV4,
    /// The time since the connection was opened or last received data. An unanswered attempt to connect counts as silent
    /// for ever.
    pub(crate) silence: Duration,
    family: u8,
    /// Includes the kernel's cookie, so it never names a later connection with the same addresses.
    id: [u8; ID_BYTES],
}

/// The sockets of the network namespace in which it was opened. Its calls block.
pub(crate) struct SocketTable(Socket);

impl SocketTable {
    pub(crate) fn open() -> io::Result<Self> {
        let socket = Socket::new(libc::NETLINK_SOCK_DIAG)?;
        socket.connect(&SocketAddr::new(0, 0))?;
        Ok(Self(socket))
    }

    pub(crate) fn list(&self) -> io::Result<Vec<TcpSocket>> {
        let mut sockets = Vec::new();
        // Go, Java and Node.js have their IPv4 connections in IPv6 sockets.
        for family in [AF_INET, AF_INET6] {
            let request = request(SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, family, &[0; ID_BYTES]);
            match self.exchange(&request, |description| sockets.extend(parse_socket(description))) {
                Err(_) if family == AF_INET6 => {} // the kernel may lack IPv6
                result => result?,
            }
        }
        Ok(sockets)
    }

    /// Aborts a connection. Its process gets the error `ECONNABORTED`.
    pub(crate) fn reset(&self, socket: &TcpSocket) -> io::Result<()> {
        match self.exchange(&request(SOCK_DESTROY, NLM_F_ACK, socket.family, &socket.id), |_| {}) {
            // Its process has closed it meanwhile.
            Err(err) if matches!(err.raw_os_error(), Some(libc::ENOENT | libc::ESTALE)) => Ok(()),
            result => result,
        }
    }

    /// Sends a request, and passes the payload of each reply to `visit`.
    fn exchange(&self, request: &[u8], mut visit: impl FnMut(&[u8])) -> io::Result<()> {
        self.0.send(request, 0)?;

        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let length = self.0.recv(&mut buffer, 0)?;
            let mut rest = &buffer[..length];
            while let Some((kind, payload)) = next_message(&mut rest) {
                if kind == NLMSG_DONE || kind == NLMSG_ERROR {
                    let code = bytes_at(payload, 0).map_or(0, i32::from_ne_bytes);
                    return if code < 0 { Err(io::Error::from_raw_os_error(code.saturating_neg())) } else { Ok(()) };
                }
                visit(payload);
            }
        }
    }
}

/// Returns a `struct inet_diag_req_v2` with its header.
fn request(kind: u16, flags: u16, family: u8, id: &[u8; ID_BYTES]) -> Vec<u8> {
    const LENGTH: u32 = 72;
    let mut message = Vec::new();
    message.extend(LENGTH.to_ne_bytes());
    message.extend(kind.to_ne_bytes());
    message.extend((NLM_F_REQUEST | flags).to_ne_bytes());
    message.extend([0; 8]); // the sequence number and the sender

    message.extend([family, IPPROTO_TCP, 1 << (INET_DIAG_INFO - 1), 0]);
    message.extend(OPEN_STATES.to_ne_bytes());
    message.extend(id);
    message
}

fn bytes_at<const COUNT: usize>(bytes: &[u8], offset: usize) -> Option<[u8; COUNT]> {
    bytes.get(offset..offset + COUNT)?.try_into().ok()
}

/// Removes the first message, and returns its kind and its payload.
fn next_message<'a>(bytes: &mut &'a [u8]) -> Option<(u16, &'a [u8])> {
    let length = usize::try_from(u32::from_ne_bytes(bytes_at(bytes, 0)?)).ok()?;
    let kind = u16::from_ne_bytes(bytes_at(bytes, 4)?);
    let payload = bytes.get(HEADER_BYTES..length)?;
    *bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
    Some((kind, payload))
}

fn find_attribute(mut attributes: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(u16::from_ne_bytes(bytes_at(attributes, 0)?));
        let value = attributes.get(4..length)?;
        if u16::from_ne_bytes(bytes_at(attributes, 2)?) == kind {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

/// Reads a `struct inet_diag_msg` with its attributes. Returns `None` for a peer with an IPv6 address, and for a socket
/// that no process has any more.
fn parse_socket(description: &[u8]) -> Option<TcpSocket> {
    let [family, state, _timer, retransmissions] = bytes_at(description, 0)?;
    let id: [u8; ID_BYTES] = bytes_at(description, 4)?;

    let port = u16::from_be_bytes(bytes_at(&id, 2)?);
    let address = match family {
        AF_INET => Ipv4Addr::from(bytes_at::<4>(&id, 20)?),
        _ => Ipv6Addr::from(bytes_at::<16>(&id, 20)?).to_ipv4_mapped()?,
    };

    let info = find_attribute(description.get(DESCRIPTION_BYTES..)?, INET_DIAG_INFO)?;
    let silence = match (state, retransmissions) {
        (SYN_SENT, 0) => Duration::ZERO,
        (SYN_SENT, _) => Duration::MAX,
        _ => Duration::from_millis(u32::from_ne_bytes(bytes_at(info, LAST_DATA_RECEIVED)?).into()),
    };
    Some(TcpSocket { peer: SocketAddrV4::new(address, port), silence, family, id })
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        /// Most bytes are zero, so that many lengths fit into the input.
        #[test]
        fn any_reply_is_read_to_its_end(bytes in vec(prop_oneof![3 => Just(0_u8), 1 => any::<u8>()], 0..400)) {
            parse_socket(&bytes);
            let mut rest = bytes.as_slice();
            while let Some((_, payload)) = next_message(&mut rest) {
                prop_assert!(payload.len() + rest.len() < bytes.len());
            }
        }
    }
}
