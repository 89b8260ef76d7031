//! The system call that no safe library offers without also setting `no_new_privs`, which jobs would inherit.

use std::io;

use nix::libc;

/// Installs a seccomp filter for all threads of this process and for its future children.
pub(crate) fn install_filter(instructions: &mut [libc::sock_filter]) -> io::Result<()> {
    let len = u16::try_from(instructions.len()).map_err(io::Error::other)?;
    let program = libc::sock_fprog { len, filter: instructions.as_mut_ptr() };

    // SAFETY: the kernel only reads `program` and its `len` instructions, and both outlive the call.
    let result = unsafe {
        libc::syscall(
            libc::SYS_seccomp,
            libc::SECCOMP_SET_MODE_FILTER,
            libc::SECCOMP_FILTER_FLAG_TSYNC,
            &raw const program,
        )
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
