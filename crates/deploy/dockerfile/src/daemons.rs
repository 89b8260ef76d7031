//! Ends the processes that a command leaves behind, such as Gradle's daemon. They would go on changing files that are being saved.

use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, ExitStatus};
use std::{fs, io};

use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, set_child_subreaper, wait, waitpid};

/// Makes this process the parent of each descendant whose own parent ends.
pub(crate) fn adopt() -> io::Result<()> {
    Ok(set_child_subreaper(Some(getpid()))?)
}

/// Waits for a command, and meanwhile reaps the daemons that end. A script that stops one waits until it has vanished.
pub(crate) fn wait_for(command: &Child) -> io::Result<ExitStatus> {
    loop {
        if let Some((ended, status)) = wait(WaitOptions::empty())?
            && ended == Pid::from_child(command)
        {
            return Ok(ExitStatus::from_raw(status.as_raw()));
        }
    }
}

/// Kills all descendants, one generation after the other.
pub(crate) fn end_all() -> io::Result<()> {
    loop {
        let mut killed = children()?;
        killed.retain(|child| kill_process(*child, Signal::KILL).is_ok());
        if killed.is_empty() {
            return Ok(());
        }

        for child in killed {
            waitpid(Some(child), WaitOptions::empty())?;
        }
    }
}

fn children() -> io::Result<Vec<Pid>> {
    let line_of_child = format!("\nPPid:\t{}\n", getpid().as_raw_nonzero());
    let is_child = |id: &i32| {
        let status = fs::read(format!("/proc/{id}/status")).unwrap_or_default();
        String::from_utf8_lossy(&status).contains(&line_of_child)
    };

    let ids = fs::read_dir("/proc")?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    Ok(ids.filter(is_child).filter_map(Pid::from_raw).collect())
}
