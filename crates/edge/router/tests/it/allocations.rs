//! Counts the allocations of a proxied request. The client and the backend allocate nothing, and each test has its own process.

use std::alloc::System;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

use crate::rig::{Rig, members, route};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const REQUESTS: usize = 1000;
const MAX_ALLOCATIONS: usize = 21;
const MAX_BYTES: usize = 16_000;

#[tokio::test]
async fn a_small_request_needs_few_allocations() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let services = vec![members("shop", &[listener.local_addr().unwrap()])];
    std::thread::spawn(move || {
        listener.incoming().for_each(|stream| drop(std::thread::spawn(|| serve(stream.unwrap()))))
    });
    let rig = Rig::start(vec![route("example.com", "shop")], services).await;
    let mut client = TcpStream::connect(rig.http()).unwrap();
    request(&mut client);

    let region = Region::new(ALLOCATOR);
    (0..REQUESTS).for_each(|_| request(&mut client));
    let used = region.change();

    let (count, bytes) = ((used.allocations + used.reallocations) / REQUESTS, used.bytes_allocated / REQUESTS);
    assert!(count <= MAX_ALLOCATIONS && bytes <= MAX_BYTES, "{count} allocations of {bytes} bytes");
}

fn serve(mut stream: TcpStream) {
    while read_until(&mut stream, b"\r\n\r\n") {
        stream.write_all(b"HTTP/1.1 200 OK\r\nConnection: keep-alive\r\nContent-Length: 5\r\n\r\nhello").unwrap();
    }
}

fn request(client: &mut TcpStream) {
    client.write_all(b"GET / HTTP/1.1\r\nHost: example.com\r\n\r\n").unwrap();
    assert!(read_until(client, b"hello"));
}

/// Returns false if the connection closes first.
fn read_until(stream: &mut TcpStream, end: &[u8]) -> bool {
    let (mut buffer, mut filled) = ([0; 1024], 0);
    while !buffer[..filled].ends_with(end) {
        match stream.read(&mut buffer[filled..]) {
            Ok(0) | Err(_) => return false,
            Ok(count) => filled += count,
        }
    }
    true
}
