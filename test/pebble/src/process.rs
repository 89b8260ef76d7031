//! The servers' processes and ports.

use std::net::UdpSocket;
use std::process::Child;
use std::time::Duration;

/// How long the programs may take to start.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A program that is killed when the test ends.
pub struct Program(pub Child);

impl Program {
    pub(crate) fn is_running(&mut self) -> bool {
        self.0.try_wait().is_ok_and(|status| status.is_none())
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns a port that is free for both TCP and UDP.
pub(crate) fn free_port() -> u16 {
    loop {
        let port = flynn_test_support::port::reserve();
        if UdpSocket::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}
