//! System calls without a safe wrapper: the kernel's view of a connection (`TCP_INFO`), descriptors by number, and
//! the minimum time to live.

use std::time::Duration;

use tokio::net::TcpStream;

/// The state of the data that the kernel still has to deliver.
pub(crate) struct SendState {
    /// Whether data waits for an acknowledgement, or for room in the peer's window.
    pub(crate) is_waiting: bool,
    /// Retransmissions or window probes in a row that got no answer.
    pub(crate) unanswered: u8,
    pub(crate) since_last_ack: Duration,
}

#[cfg(target_os = "linux")]
pub(crate) fn send_state(stream: &TcpStream) -> Option<SendState> {
    use std::os::fd::AsRawFd as _;

    use nix::libc;

    let mut length = libc::socklen_t::try_from(size_of::<libc::tcp_info>()).ok()?;
    // SAFETY: the struct consists of integers, so all zeros is a value. The kernel writes at most `length` bytes.
    let (status, info) = unsafe {
        let mut info: libc::tcp_info = std::mem::zeroed();
        let pointer = (&raw mut info).cast();
        (libc::getsockopt(stream.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_INFO, pointer, &raw mut length), info)
    };
    (status == 0).then(|| SendState {
        is_waiting: info.tcpi_unacked > 0 || info.tcpi_probes > 0 || info.tcpi_backoff > 0,
        unanswered: info.tcpi_retransmits.max(info.tcpi_probes),
        since_last_ack: Duration::from_millis(info.tcpi_last_ack_recv.into()),
    })
}

/// Other systems give up within a few minutes by themselves.
#[cfg(not(target_os = "linux"))]
pub(crate) fn send_state(_: &TcpStream) -> Option<SendState> {
    None
}

/// Returns a descriptor of our own for whatever this number refers to at the moment, or `None` if it is closed.
#[cfg(target_os = "linux")]
pub(crate) fn duplicate(number: std::os::fd::RawFd) -> Option<std::os::fd::OwnedFd> {
    use std::os::fd::{FromRawFd as _, OwnedFd};

    use nix::libc;

    // SAFETY: the call touches no memory and accepts any number. A result that is not negative is a new descriptor, which
    // nothing else owns.
    unsafe {
        let copy = libc::fcntl(number, libc::F_DUPFD_CLOEXEC, 0);
        (copy >= 0).then(|| OwnedFd::from_raw_fd(copy))
    }
}

/// Makes the kernel drop the packets to this listener that arrive with a smaller time to live (`IP_MINTTL`).
#[cfg(target_os = "linux")]
pub fn set_min_ttl(listener: &tokio::net::TcpListener, ttl: u8) -> std::io::Result<()> {
    use std::os::fd::AsRawFd as _;

    use nix::libc;

    let value = libc::c_int::from(ttl);
    let length = libc::socklen_t::try_from(size_of_val(&value)).map_err(std::io::Error::other)?;
    // SAFETY: the kernel reads `length` bytes of `value`, which outlives the call.
    let status = unsafe {
        libc::setsockopt(listener.as_raw_fd(), libc::IPPROTO_IP, libc::IP_MINTTL, (&raw const value).cast(), length)
    };
    if status == 0 { Ok(()) } else { Err(std::io::Error::last_os_error()) }
}
