//! A host resets the connections of its containers with dead peers, and no others.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use flynn_network::{DeadPeer, Ipv4Net};

use crate::lan::{Container, Host, Lan, inside, run, wait_until, wait_until_reachable};

/// The kernel measures the silence of a connection in ticks of up to 10 ms.
const TICK_MARGIN: Duration = Duration::from_millis(50);

/// Returns the client's end and the server's end. The server has an IPv6 socket, as those of Go and Java do.
fn connect(client: &Container, server: &Container, port: u16) -> (TcpStream, TcpStream) {
    let listener = inside(&server.namespace, || TcpListener::bind((Ipv6Addr::UNSPECIFIED, port))).unwrap();
    let stream = inside(&client.namespace, || TcpStream::connect((server.ip(), port))).unwrap();
    (stream, listener.accept().unwrap().0)
}

/// Returns a time that lies clearly between all earlier and all later traffic.
fn quiet_moment() -> Instant {
    std::thread::sleep(TICK_MARGIN);
    let moment = Instant::now();
    std::thread::sleep(TICK_MARGIN);
    moment
}

fn reset(host: &Host, network: Ipv4Net, port: Option<u16>, silent_since: Instant) {
    let host_network = host.network();
    host.run(async move { host_network.reset_connections(vec![DeadPeer { network, port, silent_since }]).await });
}

fn is_aborted(stream: &TcpStream) -> bool {
    stream.take_error().unwrap().is_some_and(|err| err.kind() == ErrorKind::ConnectionAborted)
}

#[test]
fn only_the_silent_connections_with_a_dead_peer_are_reset() {
    let lan = Lan::new();
    let (one, two) = (lan.start_host(1), lan.start_host(2));
    let (app, neighbour, database) = (one.container("app"), one.container("neighbour"), two.container("database"));
    wait_until_reachable(&app.client(), database.echo().address);
    let (waiting, _server) = connect(&app, &database, 5432);
    let (other_port, _server) = connect(&app, &database, 5433);
    let (_client, accepted) = connect(&database, &app, 8080);
    let (other_host, _server) = connect(&app, &neighbour, 5432);
    let (mut active, mut active_server) = connect(&app, &database, 5432);

    let silent_since = quiet_moment();
    let (newer, _server) = connect(&app, &database, 5432);
    active_server.write_all(b"x").unwrap();
    active.read_exact(&mut [0]).unwrap();

    reset(&one, database.ip().into(), Some(5432), silent_since);
    assert_eq!([&waiting, &other_port, &accepted].map(is_aborted), [true, false, false]);

    reset(&one, two.network().subnet(), None, silent_since);
    assert_eq!([&other_port, &accepted].map(is_aborted), [true, true]);
    assert_eq!([&other_host, &active, &newer].map(is_aborted), [false; 3]);
}

#[test]
fn an_attempt_to_connect_to_a_lost_host_fails() {
    let lan = Lan::new();
    let (one, two) = (lan.start_host(1), lan.start_host(2));
    let (app, database) = (one.container("app"), two.container("database"));
    wait_until_reachable(&app.client(), database.echo().address);
    run(&database.namespace, "ip route del default");

    let (namespace, address): (_, (Ipv4Addr, u16)) = (app.namespace.clone(), (database.ip(), 5432));
    let attempt = std::thread::spawn(move || inside(&namespace, || TcpStream::connect(address)));
    wait_until("the attempt has ended", || {
        reset(&one, two.network().subnet(), None, Instant::now() - Duration::from_secs(3));
        attempt.is_finished()
    });

    assert_eq!(attempt.join().unwrap().unwrap_err().kind(), ErrorKind::ConnectionAborted);
}
