//! Measures the links to the other hosts through the tunnel, and judges them by the limits that Flynn is tested with.

use std::fmt;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use crate::{Finding, Severity};

/// Enough to tell a loss of 1 % from one of 3 %.
const PROBES: u32 = 400;
const PROBE_INTERVAL: Duration = Duration::from_millis(5);
/// Shorter than the second after which the kernel repeats a lost packet.
const PROBE_TIMEOUT: Duration = Duration::from_millis(900);
/// Several packets of full size.
const LARGE_REQUEST_BYTES: usize = 6000;
const LARGE_REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

/// The limit is 60 ms. The rest allows for the time that the hosts themselves take.
const ROUND_TRIP_THRESHOLD: Duration = Duration::from_millis(75);
/// The limit is 1 %. A link at that limit is measured above this in one of about a thousand checks.
const MAX_LOSS_PERCENT: f64 = 2.3;

/// From here on, a little loss keeps Linux's default congestion control below a few megabytes a second.
const DISTANT_THRESHOLD: Duration = Duration::from_millis(15);
const CONGESTION_CONTROL: &str = "/proc/sys/net/ipv4/tcp_congestion_control";

/// The measurements of the link to one host.
#[derive(Clone, Debug, PartialEq)]
pub struct Link {
    pub host: String,
    /// The median, or `None` if no probe was answered.
    round_trip: Option<Duration>,
    /// In each direction.
    loss_percent: f64,
    drops_large_packets: bool,
    /// Whether this host's congestion control is BBR.
    has_bbr: bool,
}

impl Link {
    /// Takes about three seconds. `status` is the address of the host's status server in the containers' network.
    pub async fn measure(host: String, status: SocketAddr) -> Self {
        let started_at = Instant::now();
        let mut probes = JoinSet::new();
        for number in 0..PROBES {
            probes.spawn(probe(status, started_at + PROBE_INTERVAL * number));
        }
        let mut round_trips: Vec<_> = probes.join_all().await.into_iter().flatten().collect();
        round_trips.sort();

        // A probe needs two packets to arrive.
        let answered_share = round_trips.len() as f64 / f64::from(PROBES);
        let loss_percent = 100.0 * (1.0 - answered_share.sqrt());
        let round_trip = round_trips.get(round_trips.len() / 2).copied();
        let drops_large_packets = round_trip.is_some() && drops_large_packets(status).await;
        let has_bbr = std::fs::read_to_string(CONGESTION_CONTROL).is_ok_and(|name| name.trim() == "bbr");
        Self { host, round_trip, loss_percent, drops_large_packets, has_bbr }
    }

    /// Returns a warning if the link is beyond the limits.
    pub fn finding(&self) -> Option<Finding> {
        let host = &self.host;
        let Some(round_trip) = self.round_trip else {
            let remedy = "start that host, or open UDP port 5002 between the hosts, in both directions";
            return warning(format!("{host} does not answer through the tunnel"), remedy);
        };

        if self.drops_large_packets {
            let remedy = "give both hosts' interfaces the MTU of the network between them, and restart their jobs";
            return warning(format!("large packets do not reach {host}"), remedy);
        }
        if self.loss_percent > MAX_LOSS_PERCENT {
            let problem =
                format!("the link to {host} loses {:.0} % of its packets; the limit is 1 %", self.loss_percent);
            return warning(problem, "ask your provider about the loss, or connect the hosts by a private network");
        }
        if round_trip > ROUND_TRIP_THRESHOLD {
            let problem = format!("a round trip to {host} takes {} ms; the limit is 60 ms", round_trip.as_millis());
            return warning(problem, "use servers that are closer to each other");
        }
        if round_trip > DISTANT_THRESHOLD && self.loss_percent > 0.0 && !self.has_bbr {
            let remedy = "add net.ipv4.tcp_congestion_control=bbr to /etc/sysctl.d/flynn.conf, and reboot";
            return warning(
                format!("transfers to {host} are slow, because the link is long and loses packets"),
                remedy,
            );
        }
        None
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, loss_percent, .. } = self;
        match self.round_trip {
            Some(time) => {
                write!(f, "{host}: round trip {:.1} ms, loss {loss_percent:.1} %", time.as_secs_f64() * 1000.0)
            }
            None => write!(f, "{host}: no answer"),
        }
    }
}

fn warning(problem: String, remedy: &str) -> Option<Finding> {
    Some(Finding { severity: Severity::Warning, problem, remedy: remedy.to_owned() })
}

/// Returns how long the host's kernel takes to accept or refuse a connection.
async fn probe(address: SocketAddr, at: Instant) -> Option<Duration> {
    sleep_until(at).await;
    let socket = TcpSocket::new_v4().ok()?;
    // Otherwise the probes of a large cluster would use up the local ports.
    socket.set_zero_linger().ok()?;

    let sent_at = Instant::now();
    match timeout(PROBE_TIMEOUT, socket.connect(address)).await.ok()? {
        Err(err) if err.kind() != ErrorKind::ConnectionRefused => None,
        _ => Some(sent_at.elapsed()),
    }
}

/// Whether the host answers a small request, but not a large one.
async fn drops_large_packets(address: SocketAddr) -> bool {
    !answers_request(address, LARGE_REQUEST_BYTES).await && answers_request(address, 0).await
}

async fn answers_request(address: SocketAddr, padding_bytes: usize) -> bool {
    let padding = "x".repeat(padding_bytes);
    let request = format!("GET /ping HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nX-Padding: {padding}\r\n\r\n");
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(request.as_bytes()).await?;
        stream.read_u8().await
    };
    matches!(timeout(LARGE_REQUEST_TIMEOUT, exchange).await, Ok(Ok(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_link_beyond_the_limits_is_named() {
        for (milliseconds, loss_percent, drops_large_packets, expected) in [
            (Some(63), 1.5, false, None),
            (Some(120), 0.0, false, Some("a round trip to b takes 120 ms; the limit is 60 ms")),
            (Some(1), 3.1, false, Some("the link to b loses 3 % of its packets; the limit is 1 %")),
            (Some(1), 0.0, true, Some("large packets do not reach b")),
            (None, 100.0, false, Some("b does not answer through the tunnel")),
        ] {
            let round_trip = milliseconds.map(Duration::from_millis);
            let link = Link { host: "b".to_owned(), round_trip, loss_percent, drops_large_packets, has_bbr: true };
            assert_eq!(link.finding().map(|finding| finding.problem).as_deref(), expected);
        }
    }
}
