//! Ports for programs that tests start with a port number: they cannot ask the kernel for one themselves, or have to
//! listen on the same one again.
//!
//! A port that is only probed and released may be taken by another test a moment later. Two routers would even share
//! it, and each would serve some of the other's requests.

use std::net::{Ipv4Addr, SocketAddr};

use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};

/// These sockets are bound but never listen. The kernel does not assign their ports as ephemeral ones.
static RESERVED: Mutex<Vec<Socket>> = Mutex::new(Vec::new());

/// Reserves a TCP port on 127.0.0.1 until this process exits. Programs that set `SO_REUSEADDR`, as daemons do, can
/// listen on it.
///
/// # Panics
///
/// If no port is free.
pub fn reserve() -> u16 {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.set_reuse_address(true).expect("TCP has it");
    socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into()).expect("a port is free");
    let address = socket.local_addr().ok().and_then(|address| address.as_socket());
    RESERVED.lock().push(socket);
    address.expect("it is bound").port()
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};

    use socket2::{Domain, Socket, Type};

    use super::reserve;

    #[test]
    fn a_reserved_port_can_be_bound_only_with_reuse_address() {
        let port = reserve();
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        assert!(TcpStream::connect(address).is_err(), "nobody listens");
        let without_reuse = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        assert!(without_reuse.bind(&address.into()).is_err(), "it is not free");
        for _ in 0..2 {
            let listener = TcpListener::bind(address).unwrap();
            TcpStream::connect(address).unwrap();
            drop(listener);
        }
    }
}
