//! Generates a container's OCI runtime configuration. Pure: the host's properties are passed in.
//!
//! The configuration is plain JSON in the format of the OCI runtime specification 1.x, so that any runtime could run
//! it.

mod capabilities;
mod devices;
mod host;
mod mounts;
mod seccomp;
#[cfg(test)]
mod tests;

pub use flynn_types::host::DEFAULT_CAPABILITIES;
use flynn_types::init;
use serde_json::{Value, json};

pub(crate) use devices::{DeviceRule, device_rules};
pub(crate) use host::{CgroupMount, HostFacts, apparmor_profile_loaded, has_file_system, upper_dir};

use crate::filter::Policy;
use crate::profile::ProfileGrants;
use crate::spec::ContainerSpec;

/// The profile of `packaging/apparmor`, which jobs get where it is loaded.
const APPARMOR_PROFILE: &str = "flynn-default";

/// Hidden from the container.
const MASKED_PATHS: [&str; 12] = [
    "/proc/kcore",
    "/proc/interrupts",
    "/proc/acpi",
    "/proc/asound",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
    "/sys/devices/virtual/powercap",
];
const READONLY_PATHS: [&str; 5] = ["/proc/sys", "/proc/sysrq-trigger", "/proc/irq", "/proc/bus", "/proc/fs"];

/// Why a container spec is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSpec {
    #[error("unknown capability {0:?}; capabilities are named as in capabilities(7), for example CAP_NET_ADMIN")]
    Capability(String),
    #[error("mount location {0:?} is not an absolute path")]
    MountLocation(String),
    #[error("mount of {0}: its data may hold no NUL and no newline")]
    MountData(String),
    #[error("device path {0:?} is not below /dev")]
    DevicePath(String),
    #[error("path {0:?} is not valid UTF-8")]
    Path(std::path::PathBuf),
}

/// The configuration of a container whose cgroup is `cgroup`.
pub(crate) fn config(
    spec: &ContainerSpec,
    grants: &ProfileGrants,
    cgroup: &str,
    host: &HostFacts,
) -> Result<Value, InvalidSpec> {
    let capabilities = capabilities::of(spec, grants, host.capabilities)?;
    // An init that cannot change its group starts in the group of the job.
    let can_change_group = capabilities.iter().any(|capability| capability == "CAP_SETGID");
    let group = if can_change_group || spec.user_namespace.is_some() { 0 } else { spec.init.gid };

    let mut process = json!({
        "terminal": false,
        "user": { "uid": 0, "gid": group, "umask": 0o022 },
        "args": [init::INIT_PATH],
        "env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/"],
        "cwd": "/",
        "capabilities": {
            "bounding": capabilities,
            "effective": capabilities,
            "permitted": capabilities,
            "inheritable": [],
            "ambient": [],
        },
        "noNewPrivileges": true,
    });
    if host.apparmor {
        process["apparmorProfile"] = json!(APPARMOR_PROFILE);
    }
    let mut readonly: Vec<&str> = READONLY_PATHS.into();
    if !host.cgroup_mounts.is_empty() && !spec.writeable_cgroups {
        readonly.push(mounts::CGROUP_PATH);
    }
    let linux = json!({
        "namespaces": namespaces(spec)?,
        "cgroupsPath": cgroup,
        "devices": devices::created(spec, grants)?,
        "maskedPaths": MASKED_PATHS,
        "readonlyPaths": readonly,
    });
    let mut config = json!({
        "ociVersion": "1.2.0",
        "root": { "path": text(&spec.rootfs)?, "readonly": false },
        "process": process,
        "mounts": mounts::all(spec, grants, host)?,
        "linux": linux,
    });
    if spec.netns.is_some() {
        config["hostname"] = json!(spec.hostname);
        // In a private network namespace, low ports need no protection. This lets non-root images listen on port 80.
        config["linux"]["sysctl"] = json!({ "net.ipv4.ip_unprivileged_port_start": "0" });
    }
    Ok(config)
}

/// Returns the container's seccomp policy; `None` for containers with `CAP_SYS_ADMIN`.
pub(crate) fn filter(
    spec: &ContainerSpec,
    grants: &ProfileGrants,
    host: &HostFacts,
) -> Result<Option<Policy>, InvalidSpec> {
    let capabilities = capabilities::of(spec, grants, host.capabilities)?;
    let is_admin = capabilities.iter().any(|capability| *capability == "CAP_SYS_ADMIN");
    Ok((!is_admin).then(|| seccomp::policy(&capabilities, spec.builder)))
}

fn namespaces(spec: &ContainerSpec) -> Result<Vec<Value>, InvalidSpec> {
    let mut namespaces = vec![json!({ "type": "mount" }), json!({ "type": "uts" }), json!({ "type": "ipc" })];
    if !spec.host_pid {
        namespaces.push(json!({ "type": "pid" }));
    }
    // A job that manages control groups needs their real paths.
    if !spec.writeable_cgroups {
        namespaces.push(json!({ "type": "cgroup" }));
    }
    if let Some(path) = &spec.netns {
        namespaces.push(json!({ "type": "network", "path": text(path)? }));
    }
    Ok(namespaces)
}

fn text(path: &std::path::Path) -> Result<&str, InvalidSpec> {
    path.to_str().ok_or_else(|| InvalidSpec::Path(path.to_owned()))
}
