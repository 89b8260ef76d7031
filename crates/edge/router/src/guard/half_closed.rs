//! Clients that have closed their sending side and wait for a response.
//!
//! TCP cannot distinguish them from clients that closed the whole connection until something is sent. A client's kernel
//! forgets a closed connection after a minute and responds to the next keep-alive probe with a reset.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep};

/// Time between two keep-alive probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(15);
/// How often to check for a reset: nothing wakes a reader that has seen EOF.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct HalfClosed {
    /// When to give up even if the client is still connected.
    deadline: Option<Instant>,
    next_check: Pin<Box<Sleep>>,
}

impl HalfClosed {
    /// Starts checking that the client is still connected, for at most `timeout`.
    pub(super) fn new(client: &TcpStream, timeout: Option<Duration>) -> Self {
        let probes = TcpKeepalive::new().with_time(PROBE_INTERVAL).with_interval(PROBE_INTERVAL);
        let _ = SockRef::from(client).set_tcp_keepalive(&probes); // a failure only delays detection
        let now = Instant::now();
        let deadline = timeout.map(|timeout| now + timeout);
        Self { deadline, next_check: Box::pin(tokio::time::sleep_until(next_check(now, deadline))) }
    }

    /// Ready when the client has reset the connection or the deadline has passed.
    pub(super) fn poll_disconnected(&mut self, cx: &mut Context<'_>, client: &TcpStream) -> Poll<()> {
        loop {
            ready!(self.next_check.as_mut().poll(cx));
            let now = Instant::now();
            let is_reset = !matches!(client.take_error(), Ok(None));
            if is_reset || self.deadline.is_some_and(|deadline| deadline <= now) {
                return Poll::Ready(());
            }
            self.next_check.as_mut().reset(next_check(now, self.deadline));
        }
    }
}

fn next_check(now: Instant, deadline: Option<Instant>) -> Instant {
    let next = now + CHECK_INTERVAL;
    deadline.map_or(next, |deadline| next.min(deadline))
}
