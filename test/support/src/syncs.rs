//! Spares the machine's disk the syncs of servers that a test only kills.
//!
//! A killed process loses nothing that it has written, whether it has synced or not. But a database syncs a thousand files
//! when it is created or copied, and each sync also waits for the writes of all other tests. Tests of power cuts have a file
//! system of their own, and must not use this.

use std::io;

use nix::libc::{self, sock_filter};

/// The architecture as seccomp names it. The numbers of system calls differ for 32-bit programs.
const ARCHITECTURE: u32 = if cfg!(target_arch = "aarch64") { 0xC000_00B7 } else { 0xC000_003E };
/// The offsets of two fields of `seccomp_data`.
const NUMBER_OFFSET: u32 = 0;
const ARCHITECTURE_OFFSET: u32 = 4;

/// From now on, `fsync` and its variants succeed at once in this process and in all that it starts. Needs root.
pub fn skip() -> io::Result<()> {
    let mut filter = [
        load(ARCHITECTURE_OFFSET),
        jump_if_equal(ARCHITECTURE, 0, 4),
        load(NUMBER_OFFSET),
        jump_if_equal(libc::SYS_fsync as u32, 3, 0),
        jump_if_equal(libc::SYS_fdatasync as u32, 2, 0),
        jump_if_equal(libc::SYS_sync_file_range as u32, 1, 0),
        decide(libc::SECCOMP_RET_ALLOW),
        // The error number 0 makes the call return success without running.
        decide(libc::SECCOMP_RET_ERRNO),
    ];
    crate::sys::install_filter(&mut filter)
}

fn load(offset: u32) -> sock_filter {
    sock_filter { code: (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS) as u16, jt: 0, jf: 0, k: offset }
}

/// Skips `if_equal` or `otherwise` instructions.
fn jump_if_equal(value: u32, if_equal: u8, otherwise: u8) -> sock_filter {
    sock_filter { code: (libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K) as u16, jt: if_equal, jf: otherwise, k: value }
}

fn decide(action: u32) -> sock_filter {
    sock_filter { code: (libc::BPF_RET | libc::BPF_K) as u16, jt: 0, jf: 0, k: action }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    #[test]
    fn children_no_longer_sync() {
        // The kernel refuses to sync this device, so only a skipped call succeeds.
        let syncs = || Command::new("sync").arg("/dev/null").output().unwrap().status.success();
        assert!(!syncs());

        super::skip().unwrap();
        assert!(syncs());
    }
}
