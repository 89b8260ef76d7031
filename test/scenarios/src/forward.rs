//! Connects a cluster to the servers of a test.

use std::io;
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};

use flynn_harness::Host;

/// Makes a server on this machine's loopback interface reachable at a port of a host; 0 is any free one. Ends with the
/// test's process.
pub fn forward_port(host: &Host<'_>, at: u16, port: u16) -> SocketAddr {
    let ip = host.ip();
    let listener = host.in_network(|| TcpListener::bind((ip, at))).unwrap().unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            std::thread::spawn(move || relay(&client, &TcpStream::connect((Ipv4Addr::LOCALHOST, port))?));
        }
    });
    address
}

fn relay(client: &TcpStream, server: &TcpStream) -> io::Result<()> {
    let copy = |mut from: &TcpStream, mut to: &TcpStream| {
        let copied = io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Write);
        copied
    };
    std::thread::scope(|scope| {
        scope.spawn(|| copy(client, server));
        copy(server, client)
    })?;
    Ok(())
}
