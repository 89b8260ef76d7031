//! Races connections to a name's addresses (RFC 8305, "happy eyeballs").

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use flynn_tcp::MonitoredStream;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use socket2::{SockRef, TcpKeepalive};
use tokio::time::{Instant, sleep_until, timeout};

/// The connect timeout per address.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// The next address is tried when the last one has not answered for this long, or has failed.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// How long written data may stay unacknowledged. An upload over Wi-Fi survives a shorter gap.
const ACK_TIMEOUT: Duration = Duration::from_secs(20);
/// Limits the total time to 5.75 s.
const MAX_ADDRESSES: usize = 16;

/// Connects to one of the addresses.
///
/// # Errors
/// Fails if no address accepts the connection, with the first error.
pub(super) async fn connect(addresses: Vec<SocketAddr>) -> io::Result<MonitoredStream> {
    let mut waiting = interleave_families(addresses).into_iter().take(MAX_ADDRESSES).peekable();
    let mut attempts = FuturesUnordered::new();
    let mut next = Instant::now();
    let mut first_error = None;
    loop {
        tokio::select! {
            biased;
            Some(connected) = attempts.next() => match connected {
                Ok(stream) => return Ok(stream),
                Err(err) => {
                    first_error.get_or_insert(err);
                    next = Instant::now();
                }
            },
            () = sleep_until(next), if waiting.peek().is_some() => {
                attempts.extend(waiting.next().map(attempt));
                next = Instant::now() + ATTEMPT_DELAY;
            }
            else => return Err(first_error.unwrap_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the name has no address"))),
        }
    }
}

/// Interleaves IPv4 and IPv6 addresses, starting with the family of the first. Each family keeps its order.
fn interleave_families(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let first_is_ipv6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let (first, second): (Vec<_>, Vec<_>) =
        addresses.into_iter().partition(|address| address.is_ipv6() == first_is_ipv6);
    let mut first = first.into_iter();
    let mut second = second.into_iter();
    std::iter::from_fn(|| Some([first.next(), second.next()]))
        .take_while(|pair| pair.iter().any(Option::is_some))
        .flatten()
        .flatten()
        .collect()
}

async fn attempt(address: SocketAddr) -> io::Result<MonitoredStream> {
    let connecting = timeout(ATTEMPT_TIMEOUT, flynn_tcp::connect(address)).await;
    let stream = connecting.unwrap_or_else(|_| {
        let seconds = ATTEMPT_TIMEOUT.as_secs();
        Err(io::Error::new(
            io::ErrorKind::TimedOut,
            format!("{address} did not accept the connection within {seconds} s"),
        ))
    })?;
    let _ = stream.set_nodelay(true); // only an optimization
    // Detects a dead peer after 4 + 3 × 2 s, also on streams. Its service registrations expire at about the same time.
    let keepalive = TcpKeepalive::new().with_time(Duration::from_secs(4)).with_interval(Duration::from_secs(2));
    // Wine and Windows before 10 (1703) refuse the number of retries.
    let _ = SockRef::from(&stream).set_tcp_keepalive(&keepalive.with_retries(3));
    Ok(MonitoredStream::new(stream, ACK_TIMEOUT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_families_are_interleaved() {
        for (input, expected) in [
            ("", ""),
            ("1.1.1.1 2.2.2.2", "1.1.1.1 2.2.2.2"),
            ("::1 ::2 1.1.1.1", "::1 1.1.1.1 ::2"),
            ("1.1.1.1 2.2.2.2 3.3.3.3 ::1 ::2", "1.1.1.1 ::1 2.2.2.2 ::2 3.3.3.3"),
        ] {
            let addresses = |text: &str| -> Vec<SocketAddr> {
                text.split_whitespace().map(|address| SocketAddr::new(address.parse().unwrap(), 80)).collect()
            };
            assert_eq!(interleave_families(addresses(input)), addresses(expected), "{input}");
        }
    }
}
