//! Invalid input on every port gets an error response, and the daemon keeps running.

use std::io::{Read as _, Write as _};
use std::net::{TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use flynn_harness::{Cluster, ClusterOptions, repeats};
use flynn_scenarios::{Node, check_numbered, cluster, counting_job, seeded_rng, shell};
use flynn_types::host::JobStatus;
use rand::{Rng as _, RngExt as _};

/// How long to wait where no response is expected.
const NO_RESPONSE_TIMEOUT: Duration = Duration::from_millis(200);
/// How long a server may take to respond or to close a connection.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// Sends bytes and returns what arrives until the connection closes or `timeout` passes.
fn send(node: Node<'_>, port: u16, bytes: &[u8], timeout: Duration) -> Vec<u8> {
    let mut stream = connect(node, port, bytes);
    let end = Instant::now() + timeout;
    let mut response = Vec::new();
    while Instant::now() < end && read_more(&mut stream, &mut response, timeout) {}
    response
}

/// Returns the response headers, without waiting for the connection to close.
fn response_headers(node: Node<'_>, port: u16, bytes: &[u8]) -> String {
    let mut stream = connect(node, port, bytes);
    let mut response = Vec::new();
    while !response.windows(4).any(|end| end == b"\r\n\r\n") && read_more(&mut stream, &mut response, RESPONSE_TIMEOUT)
    {
    }
    String::from_utf8_lossy(&response).into_owned()
}

fn connect(node: Node<'_>, port: u16, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(node.host.address(port).unwrap()).unwrap();
    // A server may refuse, and close, before it has read everything.
    let _ = stream.write_all(bytes);
    stream
}

/// Reads once. Returns false on timeout or end of stream.
fn read_more(stream: &mut TcpStream, response: &mut Vec<u8>, timeout: Duration) -> bool {
    let mut buffer = [0; 4096];
    stream.set_read_timeout(Some(timeout)).unwrap();
    let count = stream.read(&mut buffer).unwrap_or(0);
    response.extend_from_slice(&buffer[..count]);
    count > 0
}

/// The status and body of the response to a request.
fn request(node: Node<'_>, port: u16, method: &str, path: &str, kind: &str, body: &[u8]) -> (u16, String) {
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: host\r\nConnection: close\r\nContent-Type: {kind}\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    let response = send(node, port, &[head.as_bytes(), body].concat(), RESPONSE_TIMEOUT);
    let response = String::from_utf8_lossy(&response).into_owned();
    let status = response.get(9..12).and_then(|status| status.parse().ok()).unwrap_or_default();
    (status, response.split_once("\r\n\r\n").map(|(_, body)| body.to_owned()).unwrap_or_default())
}

fn assert_daemon_healthy(node: Node<'_>, pid: u32, what: &str) {
    assert_eq!(node.status().unwrap().pid, pid, "{what}");
    assert_eq!(node.host.probe(1111, "/ping").unwrap(), 200, "{what}");
}

fn with_daemon(work: impl FnOnce(Node<'_>, u32, &Cluster)) {
    let cluster = cluster(ClusterOptions::default()).unwrap();
    let node = Node::of(cluster.host(0));
    let pid = node.status().unwrap().pid;
    work(node, pid, &cluster);
    assert_daemon_healthy(node, pid, "at last");
    let (exited, output) = node.run_to_end(&counting_job(node.host, 10, "", 0)).unwrap();
    assert_eq!((exited.status, check_numbered(&output.stdout)), (JobStatus::Done, Ok(10)));
    cluster.down().unwrap();
}

#[test]
fn invalid_requests_get_a_descriptive_error() {
    with_daemon(|node, pid, _| {
        let json = "application/json";
        let deep = "[".repeat(200_000);
        let job = serde_json::to_string(&shell(node.host, "true")).unwrap();
        let oversized = format!(r#"{{"config":{{"args":["{}"]}}}}"#, "x".repeat(64 << 20));
        let cases: &[(u16, &str, &str, &str, &str)] = &[
            (1113, "PUT", "/host/jobs/host1-a", json, "{]"),
            (1113, "PUT", "/host/jobs/host1-a", json, ""),
            (1113, "PUT", "/host/jobs/host1-a", json, &deep),
            (1113, "PUT", "/host/jobs/host1-a", json, &oversized),
            (1113, "PUT", "/host/jobs/host1-a", json, r#"{"mountspecs":"x"}"#),
            (1113, "PUT", "/host/jobs/host1-a", json, r#"{"config":{"args":["x"]}}"#),
            (1113, "PUT", "/host/jobs/host1-a", "text/plain", &job),
            (1113, "PUT", "/host/jobs/..%2f..%2fetc", json, &job),
            (1113, "PUT", "/host/jobs/host1-a%2fb", json, &job),
            (1113, "PUT", "/host/jobs/host1-a%00b", json, &job),
            (1113, "PUT", "/host/jobs/.hidden", json, &job),
            (1113, "DELETE", "/host/jobs/..%2f..%2fetc", json, ""),
            (1113, "GET", "/host/jobs/..%2fpasswd", json, ""),
            (1113, "PUT", "/host/jobs/host1-a/signal/nine", json, ""),
            (1113, "POST", "/host/tags", json, "[1,2]"),
            (1113, "POST", "/host/network", json, r#"{"subnet":"what"}"#),
            (1113, "POST", "/host/discoverd", json, "null"),
            (1113, "POST", "/host/update", json, r#"{"path":"/nonexistent"}"#),
            (1113, "POST", "/host/resource-check", json, r#"{"ports":[{"port":70000}]}"#),
            (1113, "POST", "/attach", json, "what"),
            (1113, "PUT", "/sinks/x", json, r#"{"kind":"nothing"}"#),
            (1113, "DELETE", "/storage/volumes/..%2f..%2fetc", json, ""),
            (1113, "POST", "/storage/providers/nothing/volumes", json, "{}"),
            (1113, "POST", "/storage/providers/default/volumes", json, r#"{"id":"../../etc"}"#),
            (1111, "PUT", "/services/abc", json, "{]"),
            (1111, "PUT", "/services/abc", json, &deep),
            (1111, "PUT", "/services/abc", json, r#"{"leader_type":5}"#),
            (1111, "PUT", "/services/ABC", json, "{}"),
            (1111, "PUT", "/services/..%2f..%2fetc", json, "{}"),
            (1111, "PUT", "/services/flynn-host/instances/x", json, r#"{"id":"x","addr":"nothing","proto":"tcp"}"#),
            (1111, "PUT", "/services/flynn-host/instances/x", json, &oversized),
            (1111, "PUT", "/services/flannel/meta", json, r#"{"data":{},"index":0}"#),
            (1111, "PUT", "/services/flannel/meta", json, r#"{"data":{},"index":999999}"#),
            (1111, "PUT", "/services/flannel/leader", json, "what"),
        ];
        for (port, method, path, kind, body) in cases {
            let what = format!("{method} {path} {}", body.chars().take(40).collect::<String>());
            let (status, response) = request(node, *port, method, path, kind, body.as_bytes());
            // The server may close the connection while we are still sending, which loses its response.
            if status == 0 && body.len() > 1 << 20 {
                assert_daemon_healthy(node, pid, &what);
                continue;
            }
            // `/nonexistent` is a mistake that the server only finds when it tries.
            let expected = if path.ends_with("/update") { 400..=500 } else { 400..=499 };
            assert!(expected.contains(&status), "{what}: {status} {response:?}");
            assert!(
                !response.is_empty() && !response.contains("Something went wrong"),
                "{what}: {status} {response:?}"
            );
            assert_daemon_healthy(node, pid, &what);
        }
        assert!(flynn_scenarios::block_on(node.api().jobs(false)).unwrap().is_empty(), "no job came of it");
    });
}

/// Sends random bytes to every open port, incomplete requests, and invalid attach frames.
#[test]
fn the_daemon_survives_garbage_on_any_port() {
    let mut random = seeded_rng("bad_input");
    with_daemon(|node, pid, _| {
        let gateway = node.status().unwrap().network.unwrap().subnet;
        let gateway: std::net::IpAddr = gateway.split('/').next().unwrap().parse().unwrap();
        let job = counting_job(node.host, 1_000_000, "0.1", 0);
        node.run(&job).unwrap();
        for round in 0..repeats() {
            let mut bytes = vec![0; random.random_range(1..4000)];
            random.fill_bytes(&mut bytes);
            for port in [1111, 1113, 5002] {
                send(node, port, &bytes, NO_RESPONSE_TIMEOUT);
                send(node, port, b"GET /host/status HTTP/1.1\r\nX: ", NO_RESPONSE_TIMEOUT);
            }
            node.host
                .in_network(|| {
                    let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
                    for port in [53, 5002] {
                        for length in [0, 1, 11, 12, 13, 100, bytes.len().min(1400)] {
                            // This fails if the port is closed, which is fine.
                            let _ = socket.send_to(&bytes[..length.min(bytes.len())], (gateway, port));
                        }
                    }
                    let mut stream = TcpStream::connect((gateway, 53)).unwrap();
                    let _ = stream.write_all(&bytes);
                })
                .unwrap();
            let body = format!(r#"{{"job_id":"{}","flags":7}}"#, job.id);
            let head = "POST /attach HTTP/1.1\r\nHost: host\r\nConnection: upgrade\r\nUpgrade: flynn-attach/0\r\n\
                        Content-Type: application/json\r\nContent-Length: ";
            let request = format!("{head}{}\r\n\r\n{body}", body.len());
            let response = response_headers(node, 1113, &[request.as_bytes(), &bytes].concat());
            assert!(
                response.starts_with("HTTP/1.1 101 ") || response.starts_with("HTTP/1.1 4"),
                "round {round}: {response:?}"
            );
            assert_daemon_healthy(node, pid, &format!("round {round}"));
            let names = ["busybox", "nslookup", "discoverd.discoverd", &gateway.to_string()];
            let response = node.host.output(names).unwrap();
            assert!(response.contains(&node.host.ip().to_string()), "DNS goes on: {response}");
            let now = node.job(&job.id).unwrap();
            assert_eq!(now.status, JobStatus::Running, "{:?}", now.error);
        }
        node.stop(&job.id).unwrap();
        check_numbered(&node.output(&job.id).unwrap().stdout).unwrap();
    });
}
