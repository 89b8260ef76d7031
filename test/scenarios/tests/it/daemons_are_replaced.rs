//! `POST /host/update`: one daemon takes over from another, under load.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use flynn_harness::{ClusterOptions, Daemon, repeats, wait_until};
use flynn_host_client::Client;
use flynn_scenarios::{
    EventRecorder, Node, SETTLE_TIMEOUT, block_on, check_numbered, cluster, counting_job, with_service,
};
use flynn_types::host::{Command, JobStatus};

/// Sends requests until `stop` is set, counting successes and recording failures.
#[derive(Default)]
struct Load {
    stop: AtomicBool,
    succeeded: AtomicUsize,
    failures: std::sync::Mutex<Vec<String>>,
}

const REQUEST: &[u8] = b"GET /host/jobs HTTP/1.1\r\nHost: host\r\n";

impl Load {
    fn record(&self, response: Result<(), String>) {
        match response {
            Ok(()) => drop(self.succeeded.fetch_add(1, Ordering::Relaxed)),
            Err(reason) => self.failures.lock().unwrap().push(reason),
        }
    }

    /// A new connection for each request.
    fn connect_each_time(&self, address: SocketAddr) {
        while !self.stop.load(Ordering::Relaxed) {
            self.record(
                connect(address)
                    .and_then(|mut stream| send_request(&mut stream, "Connection: close\r\n\r\n").map(drop)),
            );
        }
    }

    /// Reuses one connection while the server keeps it open. If a reused connection fails, retries once on a new one.
    fn keep_alive(&self, address: SocketAddr) {
        let mut idle: Option<TcpStream> = None;
        while !self.stop.load(Ordering::Relaxed) {
            let reused = idle.take().and_then(|mut stream| Some((send_request(&mut stream, "\r\n").ok()?, stream)));
            let response = match reused {
                Some((keep, stream)) => Ok((keep, stream)),
                None => connect(address).and_then(|mut stream| Ok((send_request(&mut stream, "\r\n")?, stream))),
            };
            self.record(response.map(|(keep, stream)| idle = keep.then_some(stream)));
        }
    }
}

fn connect(address: SocketAddr) -> Result<TcpStream, String> {
    let stream = TcpStream::connect(address).map_err(|err| format!("connect: {err}"))?;
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    Ok(stream)
}

/// Sends one request. Returns whether the server keeps the connection open.
fn send_request(stream: &mut TcpStream, rest: &str) -> Result<bool, String> {
    let request = [REQUEST, rest.as_bytes()].concat();
    stream.write_all(&request).map_err(|err| format!("send: {err}"))?;
    let mut text = Vec::new();
    let mut buffer = [0; 4096];
    loop {
        let head_end = text.windows(4).position(|bytes| bytes == b"\r\n\r\n");
        if let Some(end) = head_end {
            let head = String::from_utf8_lossy(&text[..end]).to_lowercase();
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse::<usize>().ok());
            let length = length.ok_or_else(|| format!("no length in {head:?}"))?;
            if text.len() >= end + 4 + length {
                return if head.starts_with("http/1.1 200") {
                    Ok(!head.contains("connection: close"))
                } else {
                    Err(head)
                };
            }
        }
        match stream.read(&mut buffer) {
            Ok(0) => return Err(format!("closed after {} bytes", text.len())),
            Ok(count) => text.extend_from_slice(&buffer[..count]),
            Err(err) if err.kind() == std::io::ErrorKind::Interrupted => {}
            Err(err) => return Err(format!("receive after {} bytes: {err}", text.len())),
        }
    }
}

/// The daemon's own program and arguments.
fn current_command(node: Node<'_>) -> Command {
    let status = node.status().unwrap();
    let program = node.host.output(["readlink", &format!("/proc/{}/exe", status.pid)]).unwrap();
    let flags = status.flags.unwrap_or_default();
    let args = std::iter::once("daemon".to_owned()).chain(flags).collect();
    Command { path: program.trim().to_owned(), args, ..Command::default() }
}

/// No request fails; jobs, services and output are not interrupted.
#[test]
fn replacing_the_daemon_fails_no_request() {
    let cluster = cluster(ClusterOptions::default()).unwrap();
    let node = Node::of(cluster.host(0));
    let before = node.baseline().unwrap();
    let mut job = with_service(counting_job(node.host, 1_000_000, "0.02", 0), "scenario-replaced", 8080);
    job.config.args[2].insert_str(0, "mkdir /www; httpd -p 8080 -h /www; ");
    let running = node.run(&job).unwrap();
    block_on(node.discoverd().wait_for_instances("scenario-replaced", 1, SETTLE_TIMEOUT)).unwrap();
    let recorder = EventRecorder::of("scenario-replaced", [node]);
    let load = Load::default();
    let address = node.host.address(1113).unwrap();
    let command = current_command(node);
    thread::scope(|scope| {
        let clients = [scope.spawn(|| load.connect_each_time(address)), scope.spawn(|| load.keep_alive(address))];
        let replaced = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            for round in 0..repeats() {
                let old = node.status().unwrap();
                let response = block_on(node.api().update(&command)).unwrap();
                wait_until(SETTLE_TIMEOUT, "the new daemon answers", || match node.status() {
                    Ok(status) if status.pid == response.pid => Ok(()),
                    other => Err(format!("{other:?}")),
                })
                .unwrap();
                let new = node.status().unwrap();
                assert_ne!(new.pid, old.pid);
                assert_eq!(
                    (new.id, new.network, new.discoverd, new.tags),
                    (old.id, old.network, old.discoverd, old.tags)
                );
                let now = node.job(&running.job.id).unwrap();
                assert_eq!((now.status, now.pid), (JobStatus::Running, running.pid), "round {round}");
                wait_until(SETTLE_TIMEOUT, "the old daemon is gone", || {
                    let state = node.host.state();
                    if matches!(&state, flynn_harness::HostState::Running(pids) if pids.len() == 1) {
                        Ok(())
                    } else {
                        Err(state)
                    }
                })
                .unwrap();
            }
        }));
        load.stop.store(true, Ordering::Relaxed);
        clients.into_iter().for_each(|client| client.join().unwrap());
        replaced.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
    let failures = load.failures.into_inner().unwrap();
    let succeeded = load.succeeded.into_inner();
    assert!(
        failures.is_empty(),
        "{} failures beside {succeeded} answers: {:#?}",
        failures.len(),
        &failures[..failures.len().min(5)]
    );
    assert!(succeeded > 10 * repeats(), "{succeeded} answers are no load");
    assert_eq!(recorder.downs(), Vec::<String>::new());
    node.stop(&running.job.id).unwrap();
    check_numbered(&node.output(&running.job.id).unwrap().stdout).unwrap();
    node.wait_until_no_leaks(&before).unwrap();
    cluster.down().unwrap();
}

/// An update to a program that is not a daemon returns an error, and the old daemon keeps working.
#[test]
fn a_bad_replacement_leaves_the_old_daemon_working() {
    let cluster = cluster(ClusterOptions::default()).unwrap();
    let node = Node::of(cluster.host(0));
    let before = node.baseline().unwrap();
    let old = node.status().unwrap();
    let running = node.run(&counting_job(node.host, 1_000_000, "0.02", 0)).unwrap();
    for round in 0..repeats().div_ceil(2) {
        for (path, args) in
            [("/bin/true", &[][..]), ("/bin/sh", &["-c", "head -c1 <&4 >/dev/null; exit 1"]), ("/nonexistent", &[])]
        {
            let args = args.iter().map(|arg: &&str| (*arg).to_owned()).collect();
            let command = Command { path: path.to_owned(), args, ..Command::default() };
            let err = block_on(node.api().update(&command)).unwrap_err();
            assert!(err.status().is_some(), "{path} in round {round}: an answer, not {err}");
            wait_for_network(node);
            let now = node.status().unwrap();
            assert_eq!(
                (now.pid, &now.network, &now.tags),
                (old.pid, &old.network, &old.tags),
                "{path} in round {round}"
            );
            let job = node.job(&running.job.id).unwrap();
            assert_eq!((job.status, job.pid), (JobStatus::Running, running.pid), "{path} in round {round}");
            let (exited, output) = node.run_to_end(&counting_job(node.host, 10, "", 0)).unwrap();
            assert_eq!(
                (exited.status, check_numbered(&output.stdout)),
                (JobStatus::Done, Ok(10)),
                "{path} in round {round}"
            );
        }
    }
    node.stop(&running.job.id).unwrap();
    check_numbered(&node.output(&running.job.id).unwrap().stdout).unwrap();
    node.wait_until_no_leaks(&before).unwrap();
    cluster.down().unwrap();
}

/// The host API's key is not exposed, and a daemon that is replaced using its public flags still requires it.
#[test]
fn the_key_of_a_host_is_shown_nowhere_and_outlives_its_daemon() {
    const KEY: &str = "c2VjcmV0LW9mLWhvc3Q";
    let daemon = Daemon { args: vec!["--auth-key".to_owned(), KEY.to_owned()], ..Daemon::default() };
    let cluster = cluster(ClusterOptions { daemon, ..ClusterOptions::default() }).unwrap();
    let node = Node::of(cluster.host(0));
    let with_key = || Client::new(&node.host.url(1113).unwrap(), Some(KEY)).unwrap();
    assert_eq!(block_on(node.api().jobs(false)).unwrap_err().status(), Some(401));

    let response = block_on(with_key().update(&current_command(node))).unwrap();
    wait_until(SETTLE_TIMEOUT, "the new daemon answers", || match node.status() {
        Ok(status) if status.pid == response.pid => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .unwrap();
    assert_eq!(block_on(node.api().jobs(false)).unwrap_err().status(), Some(401));
    block_on(with_key().jobs(false)).unwrap();

    let dir = tempfile::tempdir().unwrap();
    let report = dir.path().join("report.tar.gz");
    let log_dir = node.host.dir().join("log");
    let collect = ["flynn-host", "collect-debug-info", "--filename", report.to_str().unwrap(), "--log-dir"];
    let key = format!("FLYNN_HOST_AUTH_KEY={KEY}");
    node.host.output(["env", &key].into_iter().chain(collect).chain([log_dir.to_str().unwrap()])).unwrap();
    // tar would take the text before the colon for a host.
    let with_colon = format!(
        "cd {}; {key} flynn-host collect-debug-info --filename at-14:05.tgz; rm at-14:05.tgz",
        dir.path().display()
    );
    node.host.output(["sh", "-ec", &with_colon]).unwrap();
    let unpack = ["tar", "-xzf", report.to_str().unwrap(), "-C", dir.path().to_str().unwrap()];
    node.host.output(unpack).unwrap();
    assert!(dir.path().join("host-host1.json").exists(), "the report has the host's status");
    let instances = node.host.output(["curl", "-sS", "http://127.0.0.1:1111/services/flynn-host/instances"]).unwrap();
    assert!(instances.contains("host1"), "{instances}");
    std::fs::write(dir.path().join("instances.json"), instances).unwrap();
    let found = node.host.exec(["grep", "-rl", KEY, dir.path().to_str().unwrap()]).unwrap();
    assert_eq!(String::from_utf8_lossy(&found.stdout), "", "files that contain the key");
    cluster.down().unwrap();
}

fn wait_for_network(node: Node<'_>) {
    wait_until(SETTLE_TIMEOUT, "the daemon has its network again", || match node.status() {
        Ok(status) if status.network.is_some() => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .unwrap();
}
