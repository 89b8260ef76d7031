//! Reloads a job's nginx when a service that it uses gets a new address.
//!
//! nginx resolves the names of its backends only when it reads its settings. That is enough in Docker, where a container keeps its
//! address. Here, each deployment, crash and drain gives a service a new one.

use std::net::{Ipv4Addr, UdpSocket};
use std::ops::Range;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use flynn_job_options::{PEERS_DIGEST_NAME, PEERS_POLL_INTERVAL};
use rustix::process::{Pid, Signal, kill_process};

use crate::log::{self, Level};

/// nginx takes this title only when it is ready for signals.
const MASTER_TITLE: &[u8] = b"nginx: master process";
/// Most jobs never start an nginx, so the search slows down after this time.
const STARTUP_PERIOD: Duration = Duration::from_secs(120);
const LATE_SEARCH_INTERVAL: Duration = Duration::from_secs(10);

const DNS_PORT: u16 = 53;
const MAX_RESPONSE_BYTES: usize = 512;
/// A recursive query with one question. Its id is fixed, so that equal answers have equal bytes.
const QUERY_HEADER: [u8; 12] = [0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
/// The end of the name, the type A, and the class IN.
const QUERY_END: [u8; 5] = [0, 0, 1, 0, 1];
/// The place of the number of answers in a header.
const ANSWER_COUNT: Range<usize> = 6..8;

/// Starts a thread that lives as long as the job.
pub(super) fn reload_after_changes() -> io::Result<()> {
    thread::Builder::new().name("reloader".into()).spawn(follow_peers).map(drop)
}

fn follow_peers() {
    let started_at = Instant::now();
    while masters().is_empty() {
        thread::sleep(if started_at.elapsed() < STARTUP_PERIOD { PEERS_POLL_INTERVAL } else { LATE_SEARCH_INTERVAL });
    }

    // The first answer also causes a reload, because an address may have changed since nginx has started.
    let mut known = None;
    loop {
        thread::sleep(PEERS_POLL_INTERVAL);
        // The host's daemon may be restarting.
        let Ok(peers) = resolve_peers() else { continue };
        if known.as_ref() == Some(&peers) {
            continue;
        }

        known = Some(peers);
        for master in masters() {
            if let Err(err) = kill_process(master, Signal::HUP) {
                log::write(Level::Warn, format_args!("nginx cannot be reloaded: {err}"));
            }
        }
    }
}

fn masters() -> Vec<Pid> {
    let mut masters = Vec::new();
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Some(pid) = entry.file_name().to_string_lossy().parse().ok().and_then(Pid::from_raw) else { continue };
        if fs::read(entry.path().join("cmdline")).is_ok_and(|title| title.starts_with(MASTER_TITLE)) {
            masters.push(pid);
        }
    }
    masters
}

/// Returns the name server's whole response. The C library's resolver might load the image's modules into this static program.
fn resolve_peers() -> io::Result<Vec<u8>> {
    let settings = fs::read_to_string("/etc/resolv.conf")?;
    let server = settings.lines().find_map(|line| line.strip_prefix("nameserver")).unwrap_or_default();
    let server: Ipv4Addr = server.trim().parse().map_err(io::Error::other)?;

    let mut query = QUERY_HEADER.to_vec();
    for label in PEERS_DIGEST_NAME.split('.') {
        query.push(u8::try_from(label.len()).map_err(io::Error::other)?);
        query.extend(label.bytes());
    }
    query.extend(QUERY_END);

    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.set_read_timeout(Some(PEERS_POLL_INTERVAL))?;
    socket.connect((server, DNS_PORT))?;
    socket.send(&query)?;

    let mut response = vec![0; MAX_RESPONSE_BYTES];
    let len = socket.recv(&mut response)?;
    response.truncate(len);
    if response.get(ANSWER_COUNT) != Some(&[0, 1]) {
        return Err(io::ErrorKind::NotFound.into());
    }
    Ok(response)
}
