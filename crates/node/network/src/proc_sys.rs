//! Kernel parameters of the calling thread's network namespace.

use std::fs;
use std::path::PathBuf;

use tracing::debug;

use crate::KernelError;

/// Enables IP forwarding. Returns whether it was disabled.
pub(crate) fn enable_forwarding() -> Result<bool, KernelError> {
    let path = "/proc/sys/net/ipv4/ip_forward";
    let failed = |err| KernelError::new(format!("enable forwarding in {path}"), err);
    if fs::read_to_string(path).map_err(failed)?.trim() == "1" {
        return Ok(false);
    }
    fs::write(path, "1").map_err(failed)?;
    Ok(true)
}

/// Disables IPv6, which the overlay does not carry, on an interface (`default` means future ones). This avoids
/// duplicate address detection and router solicitations. A kernel without IPv6 is fine.
pub(crate) fn disable_ipv6(interface: &str) {
    let path = PathBuf::from("/proc/sys/net/ipv6/conf").join(interface).join("disable_ipv6");
    if let Err(err) = fs::write(&path, "1") {
        debug!(path = %path.display(), %err, "cannot disable IPv6");
    }
}

/// Makes sockets that ask for keep-alive probes notice a dead peer after 90 s instead of two hours. Database servers ask
/// for them. They would otherwise keep the locks of a job whose last packet was lost.
pub(crate) fn shorten_keepalive() {
    for (name, value) in [("time", "30"), ("intvl", "10"), ("probes", "6")] {
        let path = format!("/proc/sys/net/ipv4/tcp_keepalive_{name}");
        if let Err(err) = fs::write(&path, value) {
            debug!(path, %err, "cannot shorten the keep-alive time");
        }
    }
}

/// Accepts packets on an interface even if the route to their source is another one's.
pub(crate) fn loosen_reverse_path_filter(interface: &str) -> Result<(), KernelError> {
    let path = format!("/proc/sys/net/ipv4/conf/{interface}/rp_filter");
    if fs::read_to_string(&path).is_ok_and(|value| value.trim() == "2") {
        return Ok(());
    }
    fs::write(&path, "2").map_err(|err| KernelError::new(format!("write {path}"), err))
}
