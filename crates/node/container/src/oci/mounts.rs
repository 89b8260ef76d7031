//! A container's mounts.

use std::path::Path;

use flynn_job_options::{EMPTY_VOLUMES, IMAGE_PATH};
use flynn_types::resource::{ResourceType, SHM_SIZE, parse_value};
use flynn_types::{host, init};
use serde_json::{Value, json};

use super::{HostFacts, InvalidSpec, text};
use crate::profile::ProfileGrants;
use crate::spec::{ContainerSpec, Mount};
use crate::{bundle, user_namespace};

pub(super) const CGROUP_PATH: &str = "/sys/fs/cgroup";

/// A job may choose any size for `/dev/shm`, because the files there count towards its memory limit.
const DEFAULT_SHM_BYTES: i64 = 64 << 20;

/// `MS_*` flags of mount(2) that a job may ask for, with the names of mount(8).
const FLAGS: [(i64, &str); 9] = [
    (1, "ro"),
    (2, "nosuid"),
    (4, "nodev"),
    (8, "noexec"),
    (16, "sync"),
    (128, "dirsync"),
    (1024, "noatime"),
    (2048, "nodiratime"),
    (1 << 21, "relatime"),
];

/// Returns the size of the job's `/dev/shm`.
fn shm_bytes(spec: &ContainerSpec) -> i64 {
    match spec.init.env.get(SHM_SIZE).and_then(|size| parse_value(ResourceType::Memory, size).ok()) {
        Some(chosen @ 1..) => chosen,
        // PostgreSQL keeps the memory of parallel queries there. Its release cannot name a size, because the memory of a
        // shared server depends on its host.
        _ if spec.system => DEFAULT_SHM_BYTES.max(spec.limits.memory_bytes / 4),
        _ => DEFAULT_SHM_BYTES,
    }
}

/// All mounts in order.
pub(super) fn all(spec: &ContainerSpec, grants: &ProfileGrants, host: &HostFacts) -> Result<Vec<Value>, InvalidSpec> {
    let mut mounts = kernel(host.mqueue, shm_bytes(spec));
    mounts.extend(cgroups(spec.writeable_cgroups, host)?);
    mounts.extend(flynn_mounts(spec, host)?);
    if spec.init.env.contains_key(EMPTY_VOLUMES) {
        // Not recursive: that would show a second `/proc`, without the masks of the first.
        mounts.push(mount("bind", text(&spec.rootfs)?, IMAGE_PATH, &["bind", "nosuid", "nodev", "ro"]));
    }

    // A volume must not hide a temporary folder that lies inside of it.
    let (inner, outer): (Vec<_>, Vec<_>) = spec.mounts.iter().partition(|mount| {
        let parent = Path::new(&mount.location).parent().filter(|_| mount.device == "tmpfs");
        parent.is_some_and(|parent| spec.volumes.iter().any(|volume| parent.starts_with(&volume.target)))
            && spec.volumes.iter().all(|volume| !volume.target.starts_with(&mount.location))
    });
    for mount in outer {
        mounts.push(job_mount(mount)?);
    }
    for volume in &spec.volumes {
        mounts.push(bind_tree(&volume.source, &volume.target, volume.writeable)?);
    }
    for mount in inner {
        mounts.push(job_mount(mount)?);
    }

    for Mount { source, target, writeable } in &grants.mounts {
        let access = if *writeable { "rw" } else { "rro" };
        // No `nodev`: the profile exists to expose these devices.
        mounts.push(mount("bind", text(source)?, text(target)?, &["rbind", "rnosuid", access]));
    }
    if spec.user_namespace.is_some() {
        mounts.iter_mut().for_each(map_owners);
    }
    Ok(mounts)
}

/// The host's root mounts these file systems, so their options need the host's ids.
fn map_owners(mount: &mut Value) {
    let defaults: &[&str] = match mount["type"].as_str() {
        Some("tmpfs") => &["uid=0", "gid=0"],
        Some("devpts") => &[],
        _ => return,
    };
    let map = |option: &str| match option.split_once('=').map(|(name, id)| (name, id.parse())) {
        Some((name @ ("uid" | "gid"), Ok(id))) => format!("{name}={}", user_namespace::host_id(id)),
        _ => option.to_owned(),
    };
    // Of two equal options, the later one counts.
    let options = mount["options"].as_array().into_iter().flatten().filter_map(Value::as_str);
    mount["options"] = defaults.iter().copied().chain(options).map(map).collect();
}

fn kernel(mqueue: bool, shm_bytes: i64) -> Vec<Value> {
    let shm_size = format!("size={}k", shm_bytes.unsigned_abs().div_ceil(1024));
    let mut mounts = vec![
        mount("proc", "proc", "/proc", &["noexec", "nosuid", "nodev"]),
        mount("tmpfs", "tmpfs", "/dev", &["nosuid", "strictatime", "mode=755", "size=65536k"]),
        mount(
            "devpts",
            "devpts",
            "/dev/pts",
            &["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5"],
        ),
        mount("tmpfs", "shm", "/dev/shm", &["nosuid", "noexec", "nodev", "mode=1777", &shm_size]),
    ];
    if mqueue {
        mounts.push(mount("mqueue", "mqueue", "/dev/mqueue", &["nosuid", "noexec", "nodev"]));
    }
    mounts.push(mount("sysfs", "sysfs", "/sys", &["nosuid", "noexec", "nodev", "ro"]));
    mounts
}

/// The container's own cgroups, and no others, where programs look for their limits.
fn cgroups(writeable: bool, host: &HostFacts) -> Result<Vec<Value>, InvalidSpec> {
    let mut mounts = Vec::new();
    if host.cgroup_mounts.iter().any(|cgroup| !cgroup.name.is_empty()) {
        mounts.push(mount("tmpfs", "tmpfs", CGROUP_PATH, &["nosuid", "noexec", "nodev", "mode=755", "size=64k"]));
    }
    for cgroup in &host.cgroup_mounts {
        let target = Path::new(CGROUP_PATH).join(&cgroup.name);
        let access = if writeable && !cgroup.always_read_only { "rw" } else { "ro" };
        let options = ["bind", "nosuid", "noexec", "nodev", access];
        mounts.push(mount("bind", text(&cgroup.source)?, text(&target)?, &options));
    }
    Ok(mounts)
}

/// The files that belong to our contract with init and images.
fn flynn_mounts(spec: &ContainerSpec, host: &HostFacts) -> Result<Vec<Value>, InvalidSpec> {
    const FILE: [&str; 4] = ["bind", "nosuid", "nodev", "ro"];
    let in_run_dir = |name: &str| spec.run_dir.join(name);
    let mut mounts = vec![
        mount("bind", text(&host.init_binary)?, init::INIT_PATH, &FILE),
        mount("bind", text(&in_run_dir(bundle::INIT_CONFIG))?, init::CONFIG_PATH, &FILE),
        // Not a directory of the host, whose disk the job could fill.
        mount("tmpfs", "tmpfs", init::SHARED_PATH, &["nosuid", "nodev", "mode=755", "size=1m"]),
    ];
    if let Some(upper) = &host.upper_dir {
        mounts.push(mount("bind", text(upper)?, init::DIFF_PATH, &FILE));
    }
    if let Some(resolv_conf) = &spec.resolv_conf {
        mounts.push(mount("bind", text(resolv_conf)?, "/etc/resolv.conf", &FILE));
    }
    Ok(mounts)
}

/// Converts a mount that the job requests. Note that `target` is the path on the host.
fn job_mount(requested: &host::Mount) -> Result<Value, InvalidSpec> {
    let location = Path::new(&requested.location);
    if requested.device.is_empty() {
        return bind_tree(Path::new(&requested.target), location, requested.writeable);
    }
    if requested.data.contains(['\0', '\n']) {
        return Err(InvalidSpec::MountData(requested.location.clone()));
    }
    let mut options: Vec<&str> =
        FLAGS.iter().filter(|(flag, _)| requested.flags & flag != 0).map(|(_, name)| *name).collect();
    if !requested.writeable && !options.contains(&"ro") {
        options.push("ro");
    }
    options.extend(requested.data.split(',').filter(|option| !option.is_empty()));
    // This is the kernel's default. The runtime would take the mode of the folder that the mount covers.
    if requested.device == "tmpfs" && !options.iter().any(|option| option.starts_with("mode=")) {
        options.push("mode=1777");
    }
    Ok(mount(&requested.device, &requested.target, absolute(location)?, &options))
}

/// Bind-mounts a host directory recursively, with `nosuid` and, unless the source is below `/dev`, `nodev`.
fn bind_tree(source: &Path, target: &Path, writeable: bool) -> Result<Value, InvalidSpec> {
    let mut options = vec!["rbind", "rnosuid"];
    if !source.starts_with("/dev") {
        options.push("rnodev");
    }
    if !writeable {
        options.push("rro");
    }
    Ok(mount("bind", text(source)?, absolute(target)?, &options))
}

fn absolute(path: &Path) -> Result<&str, InvalidSpec> {
    let text = text(path)?;
    if path.is_absolute() { Ok(text) } else { Err(InvalidSpec::MountLocation(text.to_owned())) }
}

fn mount(kind: &str, source: &str, target: &str, options: &[&str]) -> Value {
    json!({ "destination": target, "type": kind, "source": source, "options": options })
}
