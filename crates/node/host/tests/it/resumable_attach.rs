//! Resumable attach over connections that break at any byte. Has the same requirements as `containers`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use flynn_http::{Attached, Attachment, ClientError};
use flynn_types::error::ApiError;
use flynn_types::host::attach::{Frame, STREAM_STDERR, STREAM_STDIN, STREAM_STDOUT};
use flynn_types::host::{Job, JobStatus, resumable};
use parking_lot::Mutex;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::containers::{Fixture, children, has_trap};
use crate::support::test_timeout;

/// The current address of the host.
type Address = Arc<Mutex<SocketAddr>>;

/// Opens a connection to the job's monitor, as the controller does for a client.
async fn open(address: SocketAddr, id: &str) -> Result<TcpStream, ClientError> {
    let broken = |err: std::io::Error| ClientError::Broken { url: address.to_string(), reason: err.to_string() };
    let mut stream = TcpStream::connect(address).await.map_err(broken)?;
    let body = json!({ "job_id": id }).to_string();
    let head = format!(
        "POST /attach HTTP/1.1\r\nhost: test\r\nconnection: upgrade\r\nupgrade: {}\r\ncontent-length: {}\r\n\r\n{body}",
        resumable::OFFER,
        body.len()
    );
    stream.write_all(head.as_bytes()).await.map_err(broken)?;
    let mut response = Vec::new();
    while !response.ends_with(b"\r\n\r\n") {
        response.push(stream.read_u8().await.map_err(broken)?);
    }
    let response = String::from_utf8(response).unwrap().to_lowercase();
    assert!(response.starts_with("http/1.1 101") && response.contains("upgrade: flynn-attach/1\r\n"), "{response}");
    loop {
        match stream.read_u8().await.map_err(broken)? {
            0 => return Ok(stream),
            1 => {}
            kind => {
                assert_eq!(kind, 2);
                let mut reason = Vec::new();
                stream.read_to_end(&mut reason).await.map_err(broken)?;
                let error = ApiError::object_not_found(String::from_utf8_lossy(&reason[4..]));
                return Err(ClientError::Status { status: error.status(), error });
            }
        }
    }
}

async fn attach(address: Address, id: &'static str) -> Attachment<TcpStream> {
    let again = move || -> std::pin::Pin<Box<dyn Future<Output = Result<TcpStream, ClientError>> + Send>> {
        let address = *address.lock();
        Box::pin(async move { open(address, id).await })
    };
    let connected = async {
        loop {
            if let Ok(connection) = again().await {
                return connection;
            }
        }
    };
    let connection = tokio::time::timeout(test_timeout(), connected).await.unwrap();
    Attachment::lasting(connection, again)
}

/// A job's complete output.
#[derive(Debug, Default, PartialEq, Eq)]
struct JobOutput {
    stdout: Vec<u8>,
    stderr: Vec<u8>,
    end: Option<Frame>,
}

/// Sends the input and collects all output.
async fn exchange(job: &mut Attachment<TcpStream>, input: &[u8]) -> JobOutput {
    let mut output = JobOutput::default();
    let mut pieces = input.chunks(50_000).chain([&[][..]]);
    let all = async {
        loop {
            while job.has_room()
                && let Some(piece) = pieces.next()
            {
                job.send_data(STREAM_STDIN, piece);
            }
            match job.next().await.unwrap() {
                Attached::Frame(Frame::Data { stream: STREAM_STDOUT, payload }) => output.stdout.extend(payload),
                Attached::Frame(Frame::Data { stream: STREAM_STDERR, payload }) => output.stderr.extend(payload),
                Attached::Frame(end) => return output.end = Some(end),
                Attached::Room | Attached::Away | Attached::Back => {}
            }
            job.finish(job.received());
        }
    };
    tokio::time::timeout(test_timeout(), all).await.unwrap();
    output
}

/// Starts a proxy that cuts each connection after a random number of bytes. Returns its address and a connection
/// counter.
async fn flaky_proxy(host: SocketAddr) -> (SocketAddr, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let count = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&count);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            counted.fetch_add(1, Ordering::Relaxed);
            // Cut one in four connections early.
            let limit = if rand::random_ratio(1, 4) { 600 } else { 1 << 20 };
            let remaining = AtomicUsize::new(rand::random_range(0..limit));
            tokio::spawn(async move {
                let Ok(mut host) = TcpStream::connect(host).await else { return };
                let ((from_client, to_client), (from_host, to_host)) = (client.split(), host.split());
                tokio::select! {
                    () = relay(from_client, to_host, &remaining) => {}
                    () = relay(from_host, to_client, &remaining) => {}
                }
            });
        }
    });
    (address, count)
}

async fn relay(
    mut from: impl tokio::io::AsyncRead + Unpin,
    mut to: impl tokio::io::AsyncWrite + Unpin,
    remaining: &AtomicUsize,
) {
    let mut buffer = vec![0; 1 << 16];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        let limit = remaining.load(Ordering::Relaxed);
        let passed = length.min(limit);
        remaining.store(limit - passed, Ordering::Relaxed);
        if to.write_all(&buffer[..passed]).await.is_err() || passed < length {
            return;
        }
    }
}

fn with_client(mut job: Job, absence: Duration) -> Job {
    job.config.stdin = true;
    job.config.disable_log = true;
    job.config.client_absence = Some(absence);
    job
}

#[tokio::test]
async fn streams_resume_wherever_their_connections_are_cut() {
    let fixture = Fixture::new();
    let host = fixture.host().await;
    // More than the flow control window.
    let input: Vec<u8> = (0..resumable::WINDOW + 1_000_001).map(|index| (index / 7 % 251) as u8).collect();
    for (id, script, stdout, stderr) in [
        ("host1-echo", "cat; echo end >&2; exit 7", &input[..], "end\n"),
        // Without output, acknowledgements must be sent on their own.
        ("host1-sink", "cat > /dev/null; exit 7", &[], ""),
    ] {
        let (address, connections) = flaky_proxy(host.address).await;
        host.client.add_job(&with_client(fixture.job(id, script), test_timeout())).await.unwrap();
        let mut job = attach(Arc::new(Mutex::new(address)), id).await;
        let output = exchange(&mut job, &input).await;
        job.leave().await;
        assert!(output.stdout == stdout, "{id}: {} bytes", output.stdout.len());
        assert_eq!(
            (String::from_utf8(output.stderr).unwrap().as_str(), output.end),
            (stderr, Some(Frame::Exit(7))),
            "{id}"
        );
        assert!(connections.load(Ordering::Relaxed) > 3, "{id}: {connections:?} connections");
        host.wait_for_job(id, |_| !fixture.dir.join("run/container").join(id).exists()).await;
    }
    fixture.assert_no_leftovers();
    host.detach().await;
}

#[tokio::test]
async fn a_client_learns_how_its_job_ended_while_no_daemon_was_there() {
    let fixture = Fixture::new();
    let host = fixture.host().await;
    let script = "trap 'echo last; exit 5' USR1; echo first; while true; do sleep 0.05; done";
    host.client.add_job(&with_client(fixture.job("host1-1", script), test_timeout())).await.unwrap();
    let address = Arc::new(Mutex::new(host.address));
    let mut job = attach(Arc::clone(&address), "host1-1").await;
    let first = Frame::Data { stream: STREAM_STDOUT, payload: b"first\n".to_vec() };
    assert_eq!(tokio::time::timeout(test_timeout(), job.next()).await.unwrap().unwrap(), Attached::Frame(first));
    let running = host.wait_for_job("host1-1", |job| job.pid.is_some_and(|pid| has_trap(pid, 10))).await;
    host.detach().await;
    let shell = rustix::process::Pid::from_raw(children(running.pid.unwrap())[0]).unwrap();
    rustix::process::kill_process(shell, rustix::process::Signal::USR1).unwrap();

    let host = fixture.host().await;
    assert_eq!(host.wait_until_ended("host1-1").await.exit_status, Some(5));
    *address.lock() = host.address;
    let output = exchange(&mut job, b"").await;
    assert_eq!(output, JobOutput { stdout: b"last\n".to_vec(), stderr: vec![], end: Some(Frame::Exit(5)) });
    job.leave().await;
    host.wait_for_job("host1-1", |_| !fixture.dir.join("run/container/host1-1").exists()).await;
    let missing = loop {
        match open(host.address, "host1-1").await {
            Err(err) if err.is_retryable() => {} // its last files are being removed
            response => break response.unwrap_err(),
        }
    };
    assert_eq!(missing.to_string(), "host: the job has ended with status 5, and what was left of its output is gone");
    fixture.assert_no_leftovers();
    host.detach().await;
}

#[tokio::test]
async fn a_job_needs_its_client_to_start_but_not_to_continue() {
    let fixture = Fixture::new();
    let host = fixture.host().await;
    let alone = with_client(fixture.job("host1-alone", "echo ran"), Duration::from_millis(1));
    host.client.add_job(&alone).await.unwrap();
    let ended = host.wait_until_ended("host1-alone").await;
    assert_eq!(
        (ended.status, ended.error.as_deref()),
        (JobStatus::Failed, Some("the job was not started: its client did not come"))
    );
    host.client.add_job(&with_client(fixture.job("host1-left", "cat; exit 3"), test_timeout())).await.unwrap();
    let job = attach(Arc::new(Mutex::new(host.address)), "host1-left").await;
    job.leave().await;
    assert_eq!(host.wait_until_ended("host1-left").await.exit_status, Some(3), "its input ended");
    for id in ["host1-alone", "host1-left"] {
        host.wait_for_job(id, |_| !fixture.dir.join("run/container").join(id).exists()).await;
    }
    fixture.assert_no_leftovers();
    host.detach().await;
}
