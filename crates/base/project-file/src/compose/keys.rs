//! The keys that Flynn does not apply, with the reasons.

use crate::reader::{Reader, Result};
use crate::yaml::Node;

/// The keys of a service that it can run without.
const WITHOUT_EFFECT: [(&str, &str); 10] = [
    ("logging", "Flynn keeps the logs of all jobs"),
    ("labels label_file annotations", "routes come from `ports` and from `x-flynn`"),
    ("pull_policy pull_refresh_after", "an image is fetched when its name changes, or with --pull"),
    ("tty stdin_open attach", "`flynn exec` opens a terminal in a job"),
    ("dns dns_search dns_opt domainname mac_address", "jobs use the cluster's network and its resolvers"),
    (
        "read_only cap_drop security_opt group_add sysctls userns_mode cgroup_parent isolation",
        "all apps have the same isolation",
    ),
    (
        "mem_reservation mem_swappiness memswap_limit oom_kill_disable oom_score_adj cpu_shares cpu_count cpu_percent cpu_period \
         cpu_quota cpu_rt_period cpu_rt_runtime cpuset blkio_config storage_opt",
        "Flynn limits only memory, CPU, processes and open files",
    ),
    ("develop", "it is for development"),
    ("exclude_from_hc", "an apply waits for every service"),
    ("external_links", "`flynn link` connects apps outside of the project"),
];

/// The keys of a service without which it would not do its job.
const REFUSED: [(&str, &str); 7] = [
    ("privileged use_api_socket", "it would give the service control of the server"),
    ("devices device_cgroup_rules gpus", "apps get no devices of the server"),
    ("network_mode pid ipc uts cgroup", "each job has namespaces of its own"),
    ("runtime credential_spec provider models", "Flynn has only its own runtime"),
    ("volumes_from", "give both services the same named volume"),
    ("extends", "use an anchor, or name several files with -f"),
    ("post_start pre_stop pre_start", "use a service that runs once"),
];

fn reason(table: &[(&str, &'static str)], key: &str) -> Option<&'static str> {
    table.iter().find(|(keys, _)| keys.split(' ').any(|known| known == key)).map(|(_, reason)| *reason)
}

pub(super) fn report(reader: &mut Reader<'_>, key: &str, node: &Node) -> Result<()> {
    if let Some(reason) = reason(&WITHOUT_EFFECT, key) {
        reader.note(&node.at, format!("{key} has no effect: {reason}"));
        return Ok(());
    }

    let is_default = node.items().is_empty()
        || node.text().is_ok_and(|text| ["", "false", "bridge", "private", "runc"].contains(&text));
    match reason(&REFUSED, key) {
        Some(_) if is_default => Ok(()),
        Some(reason) => Err(node.at.says(format!("{key} is refused: {reason}"))),
        None => Err(node.at.says(format!("a service has no key {key}"))),
    }
}

pub(super) fn check_known(node: &Node, known: &[&str]) -> Result<()> {
    match node.settings()?.into_iter().find(|(key, _)| !known.contains(key)) {
        Some((key, node)) => Err(node.at.says(format!("the key {key} is unknown here: use {}", known.join(", ")))),
        None => Ok(()),
    }
}

/// Reports all keys but these as without effect.
pub(super) fn note_others(reader: &mut Reader<'_>, parent: &str, node: &Node, applied: &[&str]) -> Result<()> {
    for (key, node) in node.settings()?.into_iter().filter(|(key, _)| !applied.contains(key)) {
        reader.note(&node.at, format!("{parent}.{key} has no effect"));
    }
    Ok(())
}

pub(super) fn check_top_level(reader: &mut Reader<'_>, key: &str, node: &Node) -> Result<()> {
    match key {
        "name" | "services" => {}
        "version" => reader.note(&node.at, "version has no effect, as in Compose"),
        "networks" => reader
            .note(&node.at, "networks has no effect: all services of a project reach each other, and the internet"),
        "configs" | "secrets" => {
            for (_, file) in node.entries()? {
                note_others(reader, key, file, &["file", "content", "environment", "external"])?;
            }
        }
        "volumes" => node.entries()?.into_iter().try_for_each(|(name, volume)| check_volume(reader, name, volume))?,
        "include" => return Err(node.at.says("include is refused: name several files with -f")),
        _ => return Err(node.at.says(format!("a Compose file has no key {key}"))),
    }
    Ok(())
}

fn check_volume(reader: &mut Reader<'_>, name: &str, volume: &Node) -> Result<()> {
    let is_external = volume.get("external").is_some_and(|node| node.flag() != Ok(false));
    let options = volume.get("driver_opts").map(Node::entries).transpose()?.unwrap_or_default();
    if is_external
        || options.iter().any(|(_, value)| value.text() != Ok(""))
        || !["", "local"].contains(&volume.text_of("driver"))
    {
        return Err(volume.at.says(format!("the volume {name} is refused: its data would be outside of the project")));
    }
    volume.get("x-flynn").map(|own| check_known(own, &["size"])).transpose()?;
    note_others(reader, "volumes", volume, &["driver", "external", "x-flynn"])
}
