//! `flynn-init pause MILLISECONDS FILE...` freezes cgroups until its standard input closes or the time is over.
//!
//! The daemon holds the other end of that pipe, so its death resumes the jobs. This is a process of its own, because the
//! monitor of a running job may be from a release that cannot pause. Each file is `freezer.state` of cgroup v1, or
//! `cgroup.freeze` of cgroup v2.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::Path;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags};

use crate::sys;

pub(crate) fn run(millis: &OsStr, files: &[OsString]) -> io::Result<()> {
    let limit = millis.to_string_lossy().parse().map(Duration::from_millis).map_err(io::Error::other)?;
    sys::ignore_signals()?;

    // The daemon sends a byte once it has moved this process out of the cgroup that systemd kills with the daemon.
    let mut input = io::stdin();
    input.read_exact(&mut [0])?;

    let mut result = files.iter().try_for_each(|file| set_frozen(file.as_ref(), true));
    if result.is_ok() {
        result = sys::wait(&mut [PollFd::new(&input, PollFlags::IN)], Some(limit));
    }

    // One failure must not leave the other jobs frozen.
    for file in files {
        result = result.and(set_frozen(file.as_ref(), false));
    }
    result
}

fn set_frozen(file: &Path, frozen: bool) -> io::Result<()> {
    let value = match (file.ends_with("freezer.state"), frozen) {
        (true, true) => "FROZEN",
        (true, false) => "THAWED",
        (false, true) => "1",
        (false, false) => "0",
    };
    File::options().write(true).open(file)?.write_all(value.as_bytes())
}
