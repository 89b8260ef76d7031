//! Lets the containers' traffic through the firewalls of other programs, because a drop in any table is final.
//!
//! ufw, Docker and many cloud images drop by default in the chains of iptables. Our rules go just before that default, so
//! every rule of the operator comes first. firewalld owns its table, and is asked instead.

use std::io::{self, ErrorKind};

use tokio::process::Command;

use crate::Config;

/// The chain that [`admit`] opens, as [`crate::firewall::foreign_drops`] names it.
pub(crate) const IPTABLES_FORWARD: &str = "ip filter FORWARD";
const FIREWALLD_DIR: &str = "/run/firewalld";
const ACCEPT: &str = "-m comment --comment flynn -j ACCEPT";

/// Adds the missing rules. Returns whether iptables is installed.
pub(crate) async fn admit(config: &Config) -> io::Result<bool> {
    if std::path::Path::new(FIREWALLD_DIR).exists() {
        admit_to_firewalld(config).await?;
    }
    let Some(listing) = iptables("-S").await? else { return Ok(false) };
    for command in insertions(&listing, config) {
        iptables(&command).await?;
    }
    Ok(true)
}

/// Removes our rules from iptables. Those of firewalld end with its next reload.
pub(crate) async fn withdraw() -> io::Result<()> {
    let listing = iptables("-S").await?.unwrap_or_default();
    for rule in listing.lines().filter(|rule| rule.ends_with(ACCEPT)) {
        iptables(&rule.replacen("-A", "-D", 1)).await?;
    }
    Ok(())
}

/// Returns the commands that add the rules which a listing lacks.
fn insertions(listing: &str, config: &Config) -> Vec<String> {
    let Config { bridge_name: bridge, overlay_name: overlay, .. } = config;
    let needed = [
        ("INPUT", format!("-i {bridge}")),
        ("INPUT", format!("-i {overlay}")),
        ("FORWARD", format!("-i {bridge}")),
        ("FORWARD", format!("-i {overlay} -o {bridge}")),
        ("FORWARD", format!("-o {bridge} -m conntrack --ctstate RELATED,ESTABLISHED")),
    ];
    let missing = needed.iter().filter(|(chain, matches)| !listing.contains(&format!("-A {chain} {matches} {ACCEPT}")));
    let insertion = |(chain, matches): &(&str, String)| {
        Some(format!("-I {chain} {} {matches} {ACCEPT}", default_denial(listing, chain)?))
    };
    missing.filter_map(insertion).collect()
}

/// Returns the number of the rule from which a chain denies all remaining packets, if it does.
pub fn default_denial(listing: &str, chain: &str) -> Option<usize> {
    let prefix = format!("-A {chain} ");
    let rules: Vec<_> = listing.lines().filter_map(|line| line.strip_prefix(&prefix)).collect();
    let denies = |rule: &&str| ["-j DROP", "-j REJECT", "-j ufw-after-logging-"].iter().any(|it| rule.starts_with(it));
    let by_policy = listing.contains(&format!("-P {chain} DROP")).then_some(rules.len());
    Some(rules.iter().position(denies).or(by_policy)? + 1)
}

async fn admit_to_firewalld(config: &Config) -> io::Result<()> {
    // nft is far quicker than firewall-cmd, which is a Python program.
    let Some(table) = crate::firewall::list("inet", "firewalld").await.map_err(io::Error::other)? else {
        return Ok(());
    };
    // A device that is named there has a zone, perhaps one of the operator's choice.
    for device in
        [&config.bridge_name, &config.overlay_name].into_iter().filter(|name| !table.contains(&format!("{name:?}")))
    {
        run("firewall-cmd", &format!("--zone=trusted --add-interface={device}")).await?;
    }
    Ok(())
}

async fn iptables(arguments: &str) -> io::Result<Option<String>> {
    run("iptables", &format!("--wait 5 {arguments}")).await
}

/// Returns a program's output, or `None` if it is not installed. Device names have no spaces.
async fn run(program: &str, arguments: &str) -> io::Result<Option<String>> {
    let output = match Command::new(program).args(arguments.split(' ')).kill_on_drop(true).output().await {
        Err(err) if err.kind() == ErrorKind::NotFound => return Ok(None),
        output => output?,
    };
    if !output.status.success() {
        return Err(io::Error::other(format!(
            "{program} {arguments}: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        )));
    }
    Ok(Some(String::from_utf8_lossy(&output.stdout).into_owned()))
}
