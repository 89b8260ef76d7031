//! Warns when a job listens on the wrong address and therefore gets no requests.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::{Duration, Instant};

use crate::log::{self, Level};

/// Most servers open their port within this time after their start.
const STARTUP_GRACE_PERIOD: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Limits the warnings about a job whose addresses keep changing.
const MAX_REPORTS: usize = 5;
/// `TCP_LISTEN` of the kernel, in hexadecimal digits.
const LISTEN: &str = "0A";

/// Reports a job whose port does not answer while it listens elsewhere: once for each set of addresses.
pub(super) struct Diagnosis {
    port: u16,
    next_check: Instant,
    reported: Vec<String>,
}

impl Diagnosis {
    pub(super) fn new(port: u16) -> Self {
        Self { port, next_check: Instant::now() + STARTUP_GRACE_PERIOD, reported: Vec::new() }
    }

    /// Handles a failed check of a port that has never been up. `answer` describes a wrong HTTP response.
    pub(super) fn observe_failure(&mut self, answer: Option<String>) {
        if Instant::now() < self.next_check || self.reported.len() >= MAX_REPORTS {
            return;
        }
        self.next_check = Instant::now() + POLL_INTERVAL;
        if let Some(advice) =
            answer.or_else(|| advice(self.port, &listening())).filter(|advice| !self.reported.contains(advice))
        {
            log::write(Level::Warn, &advice);
            self.reported.push(advice);
        }
    }
}

/// Returns advice if the job listens, but not on a reachable address with `port`.
fn advice(port: u16, listening: &[SocketAddr]) -> Option<String> {
    let is_reachable = |address: &&SocketAddr| address.port() == port && !address.ip().to_canonical().is_loopback();
    if port == 0 || listening.is_empty() || listening.iter().any(|address| is_reachable(&address)) {
        return None;
    }
    let mut addresses: Vec<_> = listening.iter().map(ToString::to_string).collect();
    addresses.sort();
    addresses.dedup();
    let addresses = addresses.join(" and ");
    Some(format!(
        "nothing answers at port {port}: the app listens on {addresses}. It must listen on 0.0.0.0 and the port in the \
         variable PORT, which is {port}"
    ))
}

/// Addresses that processes in the container listen on.
fn listening() -> Vec<SocketAddr> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| std::fs::read_to_string(path).unwrap_or_default());
    tables.iter().flat_map(|table| table.lines().filter_map(listener)).collect()
}

/// Parses a line of `/proc/net/tcp` (proc(5)). Returns the address if the socket is listening.
fn listener(line: &str) -> Option<SocketAddr> {
    let mut fields = line.split_whitespace().skip(1);
    let (ip, port) = fields.next()?.split_once(':')?;
    if fields.nth(1)? != LISTEN {
        return None;
    }
    let port = u16::from_str_radix(port, 16).ok()?;
    // The address consists of 32-bit words in native byte order.
    let word = |at: usize| u32::from_str_radix(ip.get(at * 8..at * 8 + 8)?, 16).ok().map(u32::to_ne_bytes);
    let ip = match ip.len() {
        8 => IpAddr::V4(Ipv4Addr::from(word(0)?)),
        32 => {
            let mut bytes = [0; 16];
            for (at, part) in bytes.as_chunks_mut().0.iter_mut().enumerate() {
                *part = word(at)?;
            }
            IpAddr::V6(Ipv6Addr::from(bytes))
        }
        _ => return None,
    };
    Some(SocketAddr::new(ip, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreachable_job_gets_a_warning_with_its_addresses() {
        for (listening, expected) in [
            (&[][..], None),
            (&["0.0.0.0:8080"], None),
            (&["[::]:8080", "127.0.0.1:9229"], None),
            (&["100.100.3.2:8080"], None),
            (&["127.0.0.1:8080"], Some("listens on 127.0.0.1:8080. It must")),
            (&["[::1]:8080"], Some("listens on [::1]:8080. It must")),
            (&["0.0.0.0:5000", "0.0.0.0:5000"], Some("listens on 0.0.0.0:5000. It must")),
            (&["127.0.0.1:3000", "0.0.0.0:4000"], Some("listens on 0.0.0.0:4000 and 127.0.0.1:3000. It must")),
        ] {
            let addresses: Vec<_> = listening.iter().map(|address| address.parse().unwrap()).collect();
            let advice = advice(8080, &addresses);
            assert_eq!(advice.is_some(), expected.is_some(), "{listening:?}");
            assert!(advice.is_none_or(|advice| advice.contains(expected.unwrap_or_default())), "{listening:?}");
        }
        assert_eq!(advice(0, &["0.0.0.0:80".parse().unwrap()]), None, "the host chooses the port");
    }

    #[test]
    fn the_kernels_tables_are_read() {
        for address in ["127.0.0.1:0", "[::1]:0", "0.0.0.0:0"] {
            let socket = std::net::TcpListener::bind(address).unwrap();
            let address = socket.local_addr().unwrap();
            assert!(listening().contains(&address), "{address}: {:?}", listening());
        }
    }
}
