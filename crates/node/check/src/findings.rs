//! Judges the facts about a machine.

use crate::machine::{HostOptions, Machine, Zfs};

const GIB: u64 = 1 << 30;
/// Servers of 8 GB report a little less.
const MIN_MEMORY: u64 = 7 * GIB;
const MIN_FREE_DISK: u64 = 20 * GIB;
/// The beginnings of names that all servers of one image have.
const IMAGE_HOSTNAMES: [&str; 3] = ["localhost", "ubuntu", "debian"];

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

#[derive(Default)]
struct Report(Vec<Finding>);

/// Returns the findings, errors first.
pub fn findings(machine: &Machine, options: &HostOptions) -> Vec<Finding> {
    let mut report = Report::default();
    report.check_system(machine);
    report.check_identity(machine, options);
    report.check_network(machine, options);
    report.check_firewalls(machine, options);
    if let Some(zfs) = &machine.zfs {
        report.check_zfs(zfs, machine.memory_bytes, &options.pool);
    }
    report.check_operation(machine);
    report.0.sort_by_key(|finding| finding.severity);
    report.0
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

    fn check_identity(&mut self, machine: &Machine, options: &HostOptions) {
        let name = machine.hostname.to_lowercase();
        if options.id.is_none() && IMAGE_HOSTNAMES.iter().any(|image| name.starts_with(image)) {
            self.warn(
                format!("other servers may be called {} too, and each host needs a name of its own", machine.hostname),
                "before the daemon's first start: hostnamectl set-hostname NAME",
            );
        }
    }

    fn check_network(&mut self, machine: &Machine, options: &HostOptions) {
        let is_docker = |device: &str| device == "docker0" || device.starts_with("br-");
        let private = machine.addresses.iter().find(|(device, ip)| ip.is_private() && !is_docker(device));
        let init = |ip| format!("flynn-host init --external-ip {ip}");
        match (options.external_ip, private.or(machine.addresses.first())) {
            (_, None) => self.error("this server has no IPv4 address", "give it one; a private one will do"),
            (None, Some((_, own))) => self.error("this server has no default route that shows its address", init(own)),
            (Some(ip), Some((_, own))) if machine.addresses.iter().all(|(_, own)| *own != ip) => {
                self.error(format!("{ip} is not on an interface of this server"), init(own));
            }
            (Some(ip), Some((_, own))) if !ip.is_private() && own.is_private() => {
                self.warn(format!("hosts would talk unencrypted over the public address {ip}"), init(own));
            }
            _ => {}
        }
        let network = options.network;
        let other_network = "before the first host's first start: flynn-host init --network 10.213.0.0/16";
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
        for port in &machine.ports_in_use {
            self.error(
                format!("port {port} is in use"),
                format!("stop the program that `ss -ltnp sport = {port}` shows"),
            );
        }
    }

    fn check_firewalls(&mut self, machine: &Machine, options: &HostOptions) {
        let HostOptions { bridge, overlay_device: overlay, .. } = options;
        let blocks = |rules: &&String| !rules.contains(bridge);
        if machine.ufw_rules.as_ref().is_some_and(|rules| blocks(&rules)) {
            self.error(
                "ufw would cut the apps off",
                format!(
                    "ufw allow 80,443/tcp; ufw allow in on {bridge}; ufw allow in on {overlay}; \
                     ufw route allow in on {bridge}; ufw route allow out on {bridge}; \
                     and for each other host: ufw allow from ADDRESS"
                ),
            );
        }
        if machine.firewalld_trusted_zone.as_ref().is_some_and(|zone| blocks(&zone)) {
            let trusted = "firewall-cmd --permanent --zone=trusted";
            self.error(
                "firewalld would cut the apps off",
                format!(
                    "{trusted} --add-interface={bridge} --add-interface={overlay}; \
                     firewall-cmd --permanent --add-service=http --add-service=https; \
                     for each other host: {trusted} --add-source=ADDRESS; then firewall-cmd --reload"
                ),
            );
        }
        if machine.docker_rules.as_ref().filter(blocks).is_some_and(|rules| rules.contains("-P FORWARD DROP")) {
            self.warn(
                "Docker's firewall drops the apps' packets",
                format!(
                    "at each boot: iptables -I DOCKER-USER -i {bridge} -j ACCEPT; iptables -I DOCKER-USER -o {bridge} -j ACCEPT"
                ),
            );
        }
    }

    fn check_zfs(&mut self, zfs: &Zfs, memory_bytes: u64, pool: &str) {
        let has_unstable_name =
            |disk: &String| ["sd", "vd", "xvd", "nvme"].iter().any(|it| disk.starts_with(&format!("/dev/{it}")));
        match &zfs.disks {
            None => self.warn(
                format!("the pool {pool} is not imported; a new host would create it on a file"),
                format!("zpool import {pool}, or: zpool create {pool} mirror /dev/disk/by-id/ONE /dev/disk/by-id/TWO"),
            ),
            Some(disks) if disks.iter().any(has_unstable_name) => self.warn(
                format!("the pool {pool} knows its disks by names that may change at the next boot"),
                format!("while no job runs: zpool export {pool} && zpool import -d /dev/disk/by-id {pool}"),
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
            id: None,
            network: "100.100.0.0/16".parse().unwrap(),
            bridge: "flynnbr0".into(),
            overlay_device: "flannel.1".into(),
            pool: "flynn-default".into(),
            state_dir: "/".into(),
            ports: Vec::new(),
        };
        let mut machine = Machine {
            architecture: "x86_64".into(),
            hostname: "web1".into(),
            has_memory_cgroup: true,
            addresses: vec![("eth0".into(), [203, 0, 113, 9].into()), ("eth1".into(), own)],
            routes: vec![("eth0".into(), "0.0.0.0/0".parse().unwrap())],
            ufw_rules: Some("-A ufw-user-input -i flynnbr0 -j ACCEPT".into()),
            docker_rules: Some("-P FORWARD ACCEPT\n-N DOCKER-USER".into()),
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
    fn each_problem_comes_with_its_remedy() {
        let cases: [(Change, Severity, &str); 18] = [
            (|it, _| it.architecture = "aarch64".into(), Error, "x86-64"),
            (|it, _| it.missing_packages = vec!["nftables"], Error, "apt install nftables"),
            (|it, _| it.missing_modules = vec!["vxlan"], Error, "linux-modules-extra"),
            (|it, _| it.hostname = "Ubuntu-2404-noble-amd64-base".into(), Warning, "set-hostname"),
            (|it, _| it.addresses.clear(), Error, "a private one"),
            (|_, it| it.external_ip = Some([198, 51, 100, 1].into()), Error, "--external-ip 10.0.0.2"),
            (|_, it| it.external_ip = Some([203, 0, 113, 9].into()), Warning, "--external-ip 10.0.0.2"),
            (|it, _| it.routes.push(("wg0".into(), "100.100.2.0/24".parse().unwrap())), Error, "--network"),
            (|it, _| it.addresses.push(("tailscale0".into(), [100, 70, 0, 1].into())), Error, "--network"),
            (|it, _| it.ports_in_use = vec![80], Error, "sport = 80"),
            (|it, _| it.ufw_rules = Some(String::new()), Error, "ufw route allow in on flynnbr0"),
            (|it, _| it.firewalld_trusted_zone = Some(String::new()), Error, "--add-interface=flynnbr0"),
            (|it, _| it.docker_rules = Some("-P FORWARD DROP".into()), Warning, "DOCKER-USER -i flynnbr0"),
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
