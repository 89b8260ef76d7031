//! Ports for programs that tests start with a port number: they cannot ask the kernel for one themselves, or have to listen
//! on the same one again.
//!
//! A port that is only looked for and let go may be another test's a moment later. Routers would even share it, and each
//! answer some of the other one's requests.

use std::net::{Ipv4Addr, SocketAddr};

use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};

/// Bound, and never listening: the kernel gives their ports to nobody who asks for any port, or who connects.
static RESERVED: Mutex<Vec<Socket>> = Mutex::new(Vec::new());

/// A TCP port of 127.0.0.1 that is this process's until it ends. Programs that set `SO_REUSEADDR`, as daemons do, can listen
/// on it.
///
/// # Panics
///
/// When there is none left.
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
    fn a_reserved_port_is_for_who_knows_its_number() {
        let port = reserve();
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        assert!(TcpStream::connect(address).is_err(), "nobody listens");
        let careless = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        assert!(careless.bind(&address.into()).is_err(), "it is not free");
        for _ in 0..2 {
            let listener = TcpListener::bind(address).unwrap();
            TcpStream::connect(address).unwrap();
            drop(listener);
        }
    }
}
