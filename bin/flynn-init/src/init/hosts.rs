//! `/etc/hosts` of the container.

use std::io;
use std::path::Path;

use flynn_job_options::JobOptions;
use flynn_types::init::InitConfig;

const PATH: &str = "/etc/hosts";

/// Writes the container's host name, unless the job mounts its own file there.
pub(super) fn write(config: &InitConfig, options: &JobOptions) -> io::Result<()> {
    if is_mount_point(&std::fs::read_to_string("/proc/self/mountinfo")?, PATH) {
        return Ok(());
    }
    if let Some(directory) = Path::new(PATH).parent() {
        std::fs::create_dir_all(directory)?;
    }
    // Remove the file first: it may be a symbolic link into a volume.
    match std::fs::remove_file(PATH) {
        Err(err) if err.kind() != io::ErrorKind::NotFound => return Err(err),
        _ => {}
    }

    let InitConfig { hostname, external_ip, .. } = config;
    let mut lines = if options.like_docker {
        format!("127.0.0.1 localhost\n{external_ip} {hostname}\n")
    } else {
        format!("127.0.0.1 localhost {hostname}\n")
    };
    lines.extend(options.extra_hosts.iter().map(|(name, address)| format!("{address} {name}\n")));
    std::fs::write(PATH, lines)
}

/// Looks a path up in proc_pid_mountinfo(5).
fn is_mount_point(mountinfo: &str, path: &str) -> bool {
    mountinfo.lines().any(|line| line.split(' ').nth(4) == Some(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounted_files_are_noticed() {
        let mountinfo = "36 35 0:30 / / rw - overlay overlay rw\n37 36 8:1 /x /etc/hosts ro - ext4 /dev/sda1 rw\n";
        assert!(is_mount_point(mountinfo, "/etc/hosts"));
        assert!(!is_mount_point(mountinfo, "/etc"));
    }
}
