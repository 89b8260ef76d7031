//! Timeouts for connections that a library opens without giving access to their sockets, as sqlx does.
//!
//! The sockets are found among the process's descriptors, by the port of their peer. The options also take effect on a
//! connection whose peer has already died, so it is enough to set them from time to time.

use std::io;
use std::time::Duration;

use socket2::{Socket, TcpKeepalive};

/// Makes all current connections to `port` fail once their peer has not responded, or not read, for `timeout`.
pub fn set_timeout(port: u16, timeout: Duration) -> io::Result<()> {
    let probe_interval = (timeout / 4).max(Duration::from_secs(1));
    let keepalive = TcpKeepalive::new().with_time(probe_interval).with_interval(probe_interval);

    for entry in std::fs::read_dir("/proc/self/fd")?.flatten() {
        let number = entry.file_name().to_str().and_then(|name| name.parse().ok());
        // Another thread may close a number and open it again. A copy stays the same socket between check and change.
        let Some(socket) = number.and_then(crate::sys::duplicate).map(Socket::from) else { continue };
        let peer = socket.peer_addr().ok().and_then(|peer| peer.as_socket());
        if peer.is_some_and(|peer| peer.port() == port) && !socket.keepalive()? {
            socket.set_tcp_user_timeout(Some(timeout))?;
            socket.set_tcp_keepalive(&keepalive)?;
        }
    }
    Ok(())
}
