//! Judges the facts about a machine.

use std::path::Path;

use crate::machine::{HostOptions, Machine, Zfs};

const GIB: u64 = 1 << 30;
/// Servers of 8 GB report a little less.
const MIN_MEMORY: u64 = 7 * GIB;
const MIN_FREE_DISK: u64 = 20 * GIB;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Flynn would not work.
    Error,
    Warning,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub severity: Severity,
    pub problem: String,
    /// A command, or else an instruction.
    pub remedy: String,
}

impl Finding {
    /// The only finding that keeps the daemon from starting.
    pub fn of_copied_state(dir: &Path) -> Self {
        Self {
            severity: Severity::Error,
            problem: format!("{} was written on another machine", dir.display()),
            remedy: "if that host has moved here: flynn-host check --same-host; \
                     if this disk is a copy, make it a new host, which deletes its data: install-flynn --clean"
                .to_owned(),
        }
    }
}

#[derive(Default)]
struct Report(Vec<Finding>);

/// Returns the findings, errors first.
pub fn findings(machine: &Machine, options: &HostOptions) -> Vec<Finding> {
    let mut report = Report::default();
    report.check_system(machine);
    report.check_installation(machine, options);
    report.check_addresses(machine, options);
    report.check_network(machine, options);
    report.check_firewalls(machine, options);
    report.check_storage(machine, options);
    report.check_operation(machine);
    report.0.sort_by_key(|finding| finding.severity);
    report.0
}

/// Whether other servers may reach a private address of this device. A private address beside a public one, such as the
/// anchor address at DigitalOcean, is only for the provider's own use.
fn leads_to_other_servers(machine: &Machine, device: &str) -> bool {
    let is_docker = device == "docker0" || device.starts_with("br-");
    !is_docker && machine.addresses.iter().all(|(other, ip)| other != device || ip.is_private())
}

impl Report {
    fn error(&mut self, problem: impl Into<String>, remedy: impl Into<String>) {
        self.0.push(Finding { severity: Severity::Error, problem: problem.into(), remedy: remedy.into() });
    }

    fn warn(&mut self, problem: impl Into<String>, remedy: impl Into<String>) {
        self.0.push(Finding { severity: Severity::Warning, problem: problem.into(), remedy: remedy.into() });
    }

    fn check_system(&mut self, machine: &Machine) {
        if machine.architecture != "x86_64" {
            self.error(format!("this machine is {}", machine.architecture), "use an x86-64 server");
        }
        if !machine.missing_packages.is_empty() {
            self.error("programs are missing", format!("apt install {}", machine.missing_packages.join(" ")));
        }
        if !machine.missing_modules.is_empty() {
            self.error(
                format!("the kernel lacks modules: {}", machine.missing_modules.join(", ")),
                format!(
                    "on Ubuntu: apt install linux-modules-extra-{}; elsewhere, boot the standard kernel",
                    machine.kernel
                ),
            );
        }
        if !machine.has_memory_cgroup {
            self.error("the kernel cannot limit memory", "add cgroup_enable=memory to its command line, and reboot");
        }
    }

    fn check_installation(&mut self, machine: &Machine, options: &HostOptions) {
        if options.has_copied_state {
            self.0.push(Finding::of_copied_state(&options.state_dir));
        }
        if options.has_run && machine.lacks_apparmor_profile {
            self.warn("this server's AppArmor profiles apply to programs in containers", "run install-flynn again");
        }
    }

    fn check_addresses(&mut self, machine: &Machine, options: &HostOptions) {
        let private =
            machine.addresses.iter().find(|(device, ip)| ip.is_private() && leads_to_other_servers(machine, device));
        let init = |ip| format!("flynn-host init --external-ip {ip}");
        match (options.external_ip, private.or(machine.addresses.first())) {
            (_, None) => self.error(
                "this server has no IPv4 address",
                "give it one; a private one will do if a NAT gateway leads to the internet",
            ),
            (None, Some((_, own))) => self.error("this server has no default route that shows its address", init(own)),
            (Some(ip), Some((_, own))) if machine.addresses.iter().all(|(_, own)| *own != ip) => {
                self.error(format!("{ip} is not on an interface of this server"), init(own));
            }
            (Some(ip), Some((_, own))) if !options.is_encrypted && !ip.is_private() && private.is_some() => {
                self.warn(format!("hosts would talk unencrypted over the public address {ip}"), init(own));
            }
            _ => {}
        }

        // VPNs replace the default route by two halves.
        if !machine.addresses.is_empty() && machine.routes.iter().all(|(_, route)| route.prefix_len() > 1) {
            self.warn(
                "this server has no IPv4 route to the internet, and containers have no IPv6, so builds can download nothing",
                "add a public IPv4 address or a NAT gateway, or name a proxy with flynn cluster build-env",
            );
        }
    }

    fn check_network(&mut self, machine: &Machine, options: &HostOptions) {
        let network = options.network;
        let other_network = "before the first host's first start: flynn-host init --network CIDR";
        // A wider route does no harm, because ours are more specific.
        if let Some((device, route)) = machine.routes.iter().find(|(_, route)| network.contains(route)) {
            self.error(
                format!("{device} uses {route}, which is part of the containers' network {network}"),
                other_network,
            );
        }
        let [first, second, ..] = network.addr().octets();
        let has_tailscale = machine.addresses.iter().any(|(device, _)| device.starts_with("tailscale"));
        if has_tailscale && first == 100 && second >> 6 == 1 {
            self.error(format!("Tailscale drops the packets of the containers' network {network}"), other_network);
        }
        if machine.has_dns_server_on_all_addresses {
            self.error(
                "a DNS server listens on all addresses, so the apps cannot have theirs",
                "bind the program that `ss -lunp sport = 53` shows to single addresses; for dnsmasq: bind-interfaces",
            );
        }
        for port in &machine.ports_in_use {
            self.error(
                format!("port {port} is in use"),
                format!("stop the program that `ss -ltnp sport = {port}` shows"),
            );
        }
    }

    /// The daemon lets its own devices through other firewalls. Ports that face other machines are the operator's.
    fn check_firewalls(&mut self, machine: &Machine, options: &HostOptions) {
        let is_closed = |rules: &String| !rules.contains("443") && !rules.contains("https");
        if machine.ufw_rules.as_ref().is_some_and(is_closed) {
            self.warn("ufw keeps visitors from the apps", "ufw allow 80,443/tcp");
        }
        if machine.firewalld_zone.as_ref().is_some_and(is_closed) {
            self.warn(
                "firewalld keeps visitors from the apps",
                "firewall-cmd --permanent --add-service=http --add-service=https; firewall-cmd --reload",
            );
        }
        let has_front_end = machine.ufw_rules.is_some() || machine.firewalld_zone.is_some();
        if !has_front_end && machine.restrictive_iptables_rules.as_ref().is_some_and(is_closed) {
            self.warn(
                "iptables keeps visitors from the apps",
                "iptables -I INPUT -p tcp -m multiport --dports 80,443 -j ACCEPT, and add that rule to /etc/iptables/rules.v4",
            );
        }
        for (peer, own) in options.silent_peers.iter().filter_map(|peer| Some((peer, options.external_ip?))) {
            self.warn(
                format!("the peer {peer} does not respond at port 1111"),
                format!("start it, and open its firewall to this host; with ufw: ufw allow from {own}"),
            );
        }
    }

    fn check_storage(&mut self, machine: &Machine, options: &HostOptions) {
        let pool = &options.pool;
        match &machine.zfs {
            Some(zfs) if options.uses_zfs => self.check_zfs(zfs, machine.memory_bytes, options),
            Some(zfs) if zfs.disks.is_some() => self.warn(
                format!("the pool {pool} is not used, because this host stores its volumes in plain folders"),
                "to use the pool, drain and remove this host, then set it up again with install-flynn --clean --zpool-create-device",
            ),
            None if options.uses_zfs => self.error(
                "this host stores its volumes in ZFS, whose module or commands are missing",
                "apt install zfsutils-linux; modprobe zfs",
            ),
            None if machine.has_zfs_module && !options.has_run => self.warn(
                "the commands of ZFS are missing, so this host would store its volumes in plain folders for good",
                "before the daemon's first start: apt install zfsutils-linux",
            ),
            _ => {}
        }
    }

    fn check_zfs(&mut self, zfs: &Zfs, memory_bytes: u64, options: &HostOptions) {
        let pool = &options.pool;
        let has_unstable_name =
            |disk: &String| ["sd", "vd", "xvd", "nvme"].iter().any(|it| disk.starts_with(&format!("/dev/{it}")));
        match &zfs.disks {
            None if options.is_opening_pool => {}
            None => self.warn(
                format!("the pool {pool} is not imported; a new host would create it on a file"),
                format!("zpool import {pool}, or: zpool create {pool} mirror /dev/disk/by-id/ONE /dev/disk/by-id/TWO"),
            ),
            Some(disks) if disks.iter().any(has_unstable_name) => self.warn(
                format!("the pool {pool} knows its disks by names that may change at the next boot"),
                format!("while no job runs: zpool export {pool} && zpool import -l -d /dev/disk/by-id {pool}"),
            ),
            Some(_) => {}
        }
        if zfs.is_locked {
            self.error(format!("the pool {pool} is locked"), format!("zfs load-key {pool}"));
        }
        if !zfs.has_cache_limit {
            self.warn(
                "the cache of ZFS may take half of the memory or more, which apps then lack",
                format!("echo options zfs zfs_arc_max={} >/etc/modprobe.d/zfs.conf, and reboot", memory_bytes / 8),
            );
        }
    }

    fn check_operation(&mut self, machine: &Machine) {
        if machine.memory_bytes < MIN_MEMORY {
            self.warn(
                format!("this server has {} MB of memory", machine.memory_bytes >> 20),
                "for production, use 8 GB",
            );
        }
        if let Some(free) = machine.free_disk_bytes.filter(|free| *free < MIN_FREE_DISK) {
            self.warn(format!("the disk has {} GB free", free / GIB), "for production, use a disk of 40 GB or more");
        }
        if machine.is_clock_unsynchronised {
            self.warn(
                "the clock is not synchronised, so certificates and releases may be refused",
                "timedatectl set-ntp true",
            );
        }
        let is_set = |setting: &str| machine.apt_settings.contains(&format!("::Automatic-Reboot{setting}"));
        if is_set(" \"true\"") && !is_set("-Time ") {
            self.warn(
                "all hosts may reboot at the same time after automatic updates",
                "give each its own Automatic-Reboot-Time in /etc/apt/apt.conf.d/50unattended-upgrades",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Severity::{Error, Warning};
    use super::*;

    type Change = fn(&mut Machine, &mut HostOptions);

    fn findings_after(change: Change) -> Vec<Finding> {
        let own = [10, 0, 0, 2].into();
        let mut options = HostOptions {
            external_ip: Some(own),
            has_run: true,
            has_copied_state: false,
            silent_peers: Vec::new(),
            network: "100.100.0.0/16".parse().unwrap(),
            bridge: "flynnbr0".into(),
            overlay_device: "flannel.1".into(),
            pool: "flynn-default".into(),
            uses_zfs: true,
            is_opening_pool: false,
            is_encrypted: false,
            state_dir: "/".into(),
            ports: Vec::new(),
        };
        let mut machine = Machine {
            architecture: "x86_64".into(),
            has_memory_cgroup: true,
            addresses: vec![("eth0".into(), [203, 0, 113, 9].into()), ("eth1".into(), own)],
            routes: vec![("eth0".into(), "0.0.0.0/0".parse().unwrap())],
            ufw_rules: Some("-A ufw-user-input -p tcp -m multiport --dports 80,443 -j ACCEPT".into()),
            firewalld_zone: Some("services: http https ssh".into()),
            zfs: Some(Zfs { disks: Some(vec!["/dev/disk/by-id/a".into()]), is_locked: false, has_cache_limit: true }),
            memory_bytes: 8 * GIB,
            ..Machine::default()
        };
        change(&mut machine, &mut options);
        findings(&machine, &options)
    }

    #[test]
    fn a_well_prepared_server_has_no_findings() {
        assert_eq!(findings_after(|_, _| {}), []);
    }

    #[test]
    fn hosts_may_talk_over_public_addresses_through_the_tunnel() {
        let findings = findings_after(|_, options| {
            options.external_ip = Some([203, 0, 113, 9].into());
            options.is_encrypted = true;
        });
        assert_eq!(findings, []);
    }

    #[test]
    fn an_anchor_address_beside_the_public_one_is_not_recommended() {
        let findings = findings_after(|machine, options| {
            machine.addresses.insert(1, ("eth0".into(), [10, 17, 0, 5].into()));
            options.external_ip = Some([203, 0, 113, 9].into());
        });
        assert_eq!(findings[0].remedy, "flynn-host init --external-ip 10.0.0.2");
    }

    #[test]
    fn each_problem_comes_with_its_remedy() {
        let cases: [(Change, Severity, &str); 25] = [
            (|it, _| it.routes.clear(), Warning, "NAT gateway"),
            (|_, it| it.uses_zfs = false, Warning, "to use the pool"),
            (|it, _| it.zfs = None, Error, "modprobe zfs"),
            (
                |machine, options| {
                    machine.zfs = None;
                    machine.has_zfs_module = true;
                    options.uses_zfs = false;
                    options.has_run = false;
                },
                Warning,
                "apt install zfsutils-linux",
            ),
            (
                |it, _| {
                    it.ufw_rules = None;
                    it.firewalld_zone = None;
                    it.restrictive_iptables_rules =
                        Some("-A INPUT -p tcp --dport 22 -j ACCEPT\n-A INPUT -j REJECT".into());
                },
                Warning,
                "iptables -I INPUT",
            ),
            (|it, _| it.architecture = "aarch64".into(), Error, "x86-64"),
            (|it, _| it.missing_packages = vec!["nftables"], Error, "apt install nftables"),
            (|it, _| it.missing_modules = vec!["vxlan"], Error, "linux-modules-extra"),
            (|_, it| it.has_copied_state = true, Error, "--same-host"),
            (|it, _| it.lacks_apparmor_profile = true, Warning, "install-flynn"),
            (|it, _| it.has_dns_server_on_all_addresses = true, Error, "sport = 53"),
            (|it, _| it.addresses.clear(), Error, "a private one"),
            (|_, it| it.external_ip = Some([198, 51, 100, 1].into()), Error, "--external-ip 10.0.0.2"),
            (|_, it| it.external_ip = Some([203, 0, 113, 9].into()), Warning, "--external-ip 10.0.0.2"),
            (|it, _| it.routes.push(("wg0".into(), "100.100.2.0/24".parse().unwrap())), Error, "--network"),
            (|it, _| it.addresses.push(("tailscale0".into(), [100, 70, 0, 1].into())), Error, "--network"),
            (|it, _| it.ports_in_use = vec![80], Error, "sport = 80"),
            (|it, _| it.ufw_rules = Some(String::new()), Warning, "ufw allow 80,443/tcp"),
            (|it, _| it.firewalld_zone = Some(String::new()), Warning, "--add-service=https"),
            (|_, it| it.silent_peers = vec![[10, 0, 0, 3].into()], Warning, "ufw allow from 10.0.0.2"),
            (|it, _| it.zfs.as_mut().unwrap().disks = None, Warning, "zpool import flynn-default"),
            (|it, _| it.zfs.as_mut().unwrap().disks = Some(vec!["/dev/sdb1".into()]), Warning, "-d /dev/disk/by-id"),
            (|it, _| it.zfs.as_mut().unwrap().is_locked = true, Error, "load-key"),
            (|it, _| it.zfs.as_mut().unwrap().has_cache_limit = false, Warning, "zfs_arc_max=1073741824"),
            (
                |it, _| it.apt_settings = r#"Unattended-Upgrade::Automatic-Reboot "true";"#.into(),
                Warning,
                "Reboot-Time",
            ),
        ];
        for (change, severity, remedy) in cases {
            let findings = findings_after(change);
            assert!(
                matches!(&findings[..], [it] if it.severity == severity && it.remedy.contains(remedy)),
                "{remedy}: {findings:?}"
            );
        }
    }
}
