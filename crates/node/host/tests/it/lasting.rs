//! Jobs with a client of their own, whose connections break at any byte. They need what `containers` does.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use flynn_http::{Attached, Attachment, ClientError};
use flynn_types::error::ApiError;
use flynn_types::host::attach::{Frame, STREAM_STDERR, STREAM_STDIN, STREAM_STDOUT};
use flynn_types::host::{Job, JobStatus, lasting};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::containers::{World, children, has_trap};
use crate::support::patience;

/// Where hosts listen now.
type Address = Arc<Mutex<SocketAddr>>;

/// A connection with the job's monitor, as a controller has it before it passes it on.
async fn open(address: SocketAddr, id: &str) -> Result<TcpStream, ClientError> {
    let broken = |err: std::io::Error| ClientError::Broken { url: address.to_string(), reason: err.to_string() };
    let mut stream = TcpStream::connect(address).await.map_err(broken)?;
    let body = json!({ "job_id": id }).to_string();
    let head = format!(
        "POST /attach HTTP/1.1\r\nhost: test\r\nconnection: upgrade\r\nupgrade: {}\r\ncontent-length: {}\r\n\r\n{body}",
        lasting::OFFER,
        body.len()
    );
    stream.write_all(head.as_bytes()).await.map_err(broken)?;
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        answer.push(stream.read_u8().await.map_err(broken)?);
    }
    let answer = String::from_utf8(answer).unwrap().to_lowercase();
    assert!(answer.starts_with("http/1.1 101") && answer.contains("upgrade: flynn-attach/1\r\n"), "{answer}");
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
        let address = *address.lock().unwrap();
        Box::pin(async move { open(address, id).await })
    };
    let connected = async {
        loop {
            if let Ok(connection) = again().await {
                return connection;
            }
        }
    };
    let connection = tokio::time::timeout(patience(), connected).await.unwrap();
    Attachment::lasting(connection, again)
}

/// What a job has said to its end.
#[derive(Debug, Default, PartialEq, Eq)]
struct JobOutput {
    stdout: Vec<u8>,
    stderr: Vec<u8>,
    end: Option<Frame>,
}

/// Gives the job its input, and takes all that it says.
async fn converse(job: &mut Attachment<TcpStream>, input: &[u8]) -> JobOutput {
    let (mut heard, mut pieces) = (JobOutput::default(), input.chunks(50_000).chain([&[][..]]));
    let all = async {
        loop {
            while job.has_room()
                && let Some(piece) = pieces.next()
            {
                job.send_data(STREAM_STDIN, piece);
            }
            match job.next().await.unwrap() {
                Attached::Frame(Frame::Data { stream: STREAM_STDOUT, payload }) => heard.stdout.extend(payload),
                Attached::Frame(Frame::Data { stream: STREAM_STDERR, payload }) => heard.stderr.extend(payload),
                Attached::Frame(end) => return heard.end = Some(end),
                Attached::Room | Attached::Away | Attached::Back => {}
            }
            job.finish(job.received());
        }
    };
    tokio::time::timeout(patience(), all).await.unwrap();
    heard
}

/// Passes connections on, each for a random number of bytes, both ways together. Returns how many there were.
async fn cutter(host: SocketAddr) -> (SocketAddr, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, count) = (listener.local_addr().unwrap(), Arc::new(AtomicUsize::new(0)));
    let counted = Arc::clone(&count);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            counted.fetch_add(1, Ordering::Relaxed);
            // Every fourth does not get far.
            let most = if rand::random_ratio(1, 4) { 600 } else { 1 << 20 };
            let left = AtomicUsize::new(rand::random_range(0..most));
            tokio::spawn(async move {
                let Ok(mut host) = TcpStream::connect(host).await else { return };
                let ((from_client, to_client), (from_host, to_host)) = (client.split(), host.split());
                tokio::select! {
                    () = pass_on(from_client, to_host, &left) => {}
                    () = pass_on(from_host, to_client, &left) => {}
                }
            });
        }
    });
    (address, count)
}

async fn pass_on(
    mut from: impl tokio::io::AsyncRead + Unpin,
    mut to: impl tokio::io::AsyncWrite + Unpin,
    left: &AtomicUsize,
) {
    let mut buffer = vec![0; 1 << 16];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        let most = left.load(Ordering::Relaxed);
        let passed = length.min(most);
        left.store(most - passed, Ordering::Relaxed);
        if to.write_all(&buffer[..passed]).await.is_err() || passed < length {
            return;
        }
    }
}

fn with_client(mut job: Job, absence: Duration) -> Job {
    (job.config.stdin, job.config.disable_log, job.config.client_absence) = (true, true, Some(absence));
    job
}

#[tokio::test]
async fn streams_go_on_wherever_their_connections_are_cut() {
    let world = World::new();
    let host = world.host().await;
    // More than is ever under way.
    let input: Vec<u8> = (0..lasting::WINDOW + 1_000_001).map(|place| (place / 7 % 251) as u8).collect();
    for (id, script, stdout, stderr) in [
        ("host1-echo", "cat; echo end >&2; exit 7", &input[..], "end\n"),
        // Nothing comes back that would tell of room for more.
        ("host1-sink", "cat > /dev/null; exit 7", &[], ""),
    ] {
        let (address, connections) = cutter(host.address).await;
        host.client.add_job(&with_client(world.job(id, script), patience())).await.unwrap();
        let mut job = attach(Arc::new(Mutex::new(address)), id).await;
        let heard = converse(&mut job, &input).await;
        job.leave().await;
        assert!(heard.stdout == stdout, "{id}: {} bytes", heard.stdout.len());
        assert_eq!(
            (String::from_utf8(heard.stderr).unwrap().as_str(), heard.end),
            (stderr, Some(Frame::Exit(7))),
            "{id}"
        );
        assert!(connections.load(Ordering::Relaxed) > 3, "{id}: {connections:?} connections");
        host.job_when(id, |_| !world.dir.join("run/container").join(id).exists()).await;
    }
    world.expect_nothing_left();
    host.leave().await;
}

#[tokio::test]
async fn a_client_learns_how_its_job_ended_while_no_daemon_was_there() {
    let world = World::new();
    let host = world.host().await;
    let script = "trap 'echo last; exit 5' USR1; echo first; while true; do sleep 0.05; done";
    host.client.add_job(&with_client(world.job("host1-1", script), patience())).await.unwrap();
    let address = Arc::new(Mutex::new(host.address));
    let mut job = attach(Arc::clone(&address), "host1-1").await;
    let first = Frame::Data { stream: STREAM_STDOUT, payload: b"first\n".to_vec() };
    assert_eq!(tokio::time::timeout(patience(), job.next()).await.unwrap().unwrap(), Attached::Frame(first));
    let running = host.job_when("host1-1", |job| job.pid.is_some_and(|pid| has_trap(pid, 10))).await;
    host.leave().await;
    let shell = rustix::process::Pid::from_raw(children(running.pid.unwrap())[0]).unwrap();
    rustix::process::kill_process(shell, rustix::process::Signal::USR1).unwrap();

    let host = world.host().await;
    assert_eq!(host.ended("host1-1").await.exit_status, Some(5));
    *address.lock().unwrap() = host.address;
    let heard = converse(&mut job, b"").await;
    assert_eq!(heard, JobOutput { stdout: b"last\n".to_vec(), stderr: vec![], end: Some(Frame::Exit(5)) });
    job.leave().await;
    host.job_when("host1-1", |_| !world.dir.join("run/container/host1-1").exists()).await;
    let gone = loop {
        match open(host.address, "host1-1").await {
            Err(err) if err.is_retryable() => {} // its last files are being removed
            answer => break answer.unwrap_err(),
        }
    };
    assert_eq!(gone.to_string(), "host: the job has ended with status 5, and what was left of its output is gone");
    world.expect_nothing_left();
    host.leave().await;
}

#[tokio::test]
async fn a_job_does_not_begin_without_its_client_and_goes_on_when_that_has_left() {
    let world = World::new();
    let host = world.host().await;
    let alone = with_client(world.job("host1-alone", "echo ran"), Duration::from_millis(1));
    host.client.add_job(&alone).await.unwrap();
    let ended = host.ended("host1-alone").await;
    assert_eq!(
        (ended.status, ended.error.as_deref()),
        (JobStatus::Failed, Some("the job was not started: its client did not come"))
    );
    host.client.add_job(&with_client(world.job("host1-left", "cat; exit 3"), patience())).await.unwrap();
    let job = attach(Arc::new(Mutex::new(host.address)), "host1-left").await;
    job.leave().await;
    assert_eq!(host.ended("host1-left").await.exit_status, Some(3), "its input ended");
    for id in ["host1-alone", "host1-left"] {
        host.job_when(id, |_| !world.dir.join("run/container").join(id).exists()).await;
    }
    world.expect_nothing_left();
    host.leave().await;
}
