//! Collects facts about this machine. A fact that cannot be read counts as harmless.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;

use ipnet::Ipv4Net;

/// Each program with the package that has it.
const PROGRAMS: [(&str, &str); 2] = [("nft", "nftables"), ("mkfs.ext4", "e2fsprogs")];
const KERNEL_MODULES: [&str; 4] = ["overlay", "squashfs", "loop", "vxlan"];
const ZFS_PARAMETERS: &str = "/sys/module/zfs/parameters";

/// The daemon's settings that matter for the checks.
#[derive(Clone, Debug)]
pub struct HostOptions {
    /// `None` if none was given and none was found.
    pub external_ip: Option<Ipv4Addr>,
    pub network: Ipv4Net,
    pub bridge: String,
    pub overlay_device: String,
    pub pool: String,
    /// Whether the daemon stores its volumes in ZFS, or will at its first start.
    pub uses_zfs: bool,
    /// Whether the daemon is importing or creating the pool at this moment. It reports a failure of that itself.
    pub is_opening_pool: bool,
    pub is_encrypted: bool,
    pub state_dir: PathBuf,
    pub has_run: bool,
    /// Whether the state was written on another machine.
    pub has_copied_state: bool,
    pub silent_peers: Vec<IpAddr>,
    /// The TCP ports that must be free. A host whose daemon has run holds them itself.
    pub ports: Vec<u16>,
}

/// The facts that the checks judge.
#[derive(Clone, Debug, Default)]
pub struct Machine {
    pub(crate) architecture: String,
    pub(crate) kernel: String,
    pub(crate) missing_packages: Vec<&'static str>,
    pub(crate) missing_modules: Vec<&'static str>,
    pub(crate) has_memory_cgroup: bool,
    /// Without those of Flynn's own devices, and with the names of their devices.
    pub(crate) addresses: Vec<(String, Ipv4Addr)>,
    pub(crate) routes: Vec<(String, Ipv4Net)>,
    pub(crate) ports_in_use: Vec<u16>,
    pub(crate) has_dns_server_on_all_addresses: bool,
    /// The rules of each firewall that is enabled.
    pub(crate) ufw_rules: Option<String>,
    pub(crate) firewalld_zone: Option<String>,
    /// The rules of iptables, if they refuse incoming connections by default.
    pub(crate) restrictive_iptables_rules: Option<String>,
    pub(crate) lacks_apparmor_profile: bool,
    /// Ubuntu's kernels have the module even where the commands are not installed.
    pub(crate) has_zfs_module: bool,
    /// `None` without the module or the commands.
    pub(crate) zfs: Option<Zfs>,
    pub(crate) memory_bytes: u64,
    pub(crate) free_disk_bytes: Option<u64>,
    pub(crate) is_clock_unsynchronised: bool,
    pub(crate) apt_settings: String,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Zfs {
    /// The paths of the pool's disks, or `None` if it is not imported.
    pub(crate) disks: Option<Vec<String>>,
    pub(crate) is_locked: bool,
    pub(crate) has_cache_limit: bool,
}

impl Machine {
    /// Blocks while it runs the machine's tools.
    pub fn inspect(options: &HostOptions) -> Self {
        let uname = rustix::system::uname();
        let is_foreign = |device: &String| ![&options.bridge, &options.overlay_device].contains(&device);
        let addresses = nix::ifaddrs::getifaddrs().into_iter().flatten();
        let addresses = addresses.filter_map(|it| Some((it.interface_name, it.address?.as_sockaddr_in()?.ip())));
        let disk = options.state_dir.ancestors().find_map(|dir| rustix::fs::statvfs(dir).ok());
        let has_systemd = Path::new("/run/systemd/system").exists();
        let profiles = fs::read_to_string("/sys/kernel/security/apparmor/profiles");
        let has_zfs_module = Path::new("/dev/zfs").exists();
        Self {
            architecture: uname.machine().to_string_lossy().into_owned(),
            kernel: uname.release().to_string_lossy().into_owned(),
            missing_packages: PROGRAMS
                .iter()
                .filter(|(name, _)| !is_in_path(name))
                .map(|(_, package)| *package)
                .collect(),
            missing_modules: KERNEL_MODULES.into_iter().filter(|name| !has_module(name)).collect(),
            has_memory_cgroup: read("/sys/fs/cgroup/cgroup.controllers").contains("memory")
                || Path::new("/sys/fs/cgroup/memory").is_dir(),
            addresses: addresses.filter(|(device, ip)| is_foreign(device) && !ip.is_loopback()).collect(),
            routes: routes().into_iter().filter(|(device, _)| is_foreign(device)).collect(),
            ports_in_use: options.ports.iter().copied().filter(|port| is_in_use(*port)).collect(),
            ufw_rules: read("/etc/ufw/ufw.conf").contains("\nENABLED=yes").then(|| read("/etc/ufw/user.rules")),
            firewalld_zone: output("firewall-cmd", &["--list-all"]),
            has_dns_server_on_all_addresses: read("/proc/net/udp").contains(": 00000000:0035 "),
            lacks_apparmor_profile: profiles.is_ok_and(|profiles| !profiles.contains("flynn-default ")),
            restrictive_iptables_rules: output("iptables", &["--wait", "5", "-S"])
                .filter(|rules| flynn_network::default_denial(rules, "INPUT").is_some()),
            has_zfs_module,
            zfs: (has_zfs_module && is_in_path("zfs")).then(|| Zfs::inspect(&options.pool)),
            memory_bytes: memory_bytes(&read("/proc/meminfo")).unwrap_or(u64::MAX),
            free_disk_bytes: disk.map(|disk| disk.f_bavail * disk.f_frsize),
            is_clock_unsynchronised: has_systemd
                && output("timedatectl", &["show", "--value", "-p", "NTPSynchronized"])
                    .is_some_and(|it| it.trim() == "no"),
            apt_settings: output("apt-config", &["dump", "Unattended-Upgrade"]).unwrap_or_default(),
        }
    }
}

impl Zfs {
    fn inspect(pool: &str) -> Self {
        let disks = |listing: String| {
            listing.split_whitespace().filter(|word| word.starts_with('/')).map(str::to_owned).collect()
        };
        let key = output("zfs", &["get", "-H", "-o", "value", "keystatus", pool]);
        Self {
            disks: output("zpool", &["list", "-HvP", pool]).map(disks),
            is_locked: key.is_some_and(|status| status.trim() == "unavailable"),
            has_cache_limit: read(&format!("{ZFS_PARAMETERS}/zfs_arc_max")).trim() != "0",
        }
    }
}

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// Returns the output of a program that exists and succeeds.
pub(crate) fn output(program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn is_in_path(program: &str) -> bool {
    std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).any(|dir| dir.join(program).is_file())
}

/// Whether the module is loaded, built in, or can be loaded.
fn has_module(name: &str) -> bool {
    Path::new("/sys/module").join(name).exists()
        || read("/proc/filesystems").split_whitespace().any(|word| word == name)
        || output("modprobe", &["--dry-run", name]).is_some()
}

fn is_in_use(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).is_err_and(|err| err.kind() == std::io::ErrorKind::AddrInUse)
}

fn memory_bytes(meminfo: &str) -> Option<u64> {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:")?.strip_suffix("kB"))?;
    Some(total.trim().parse::<u64>().ok()? << 10)
}

/// Returns the machine's IPv4 routes with their interfaces.
pub fn routes() -> Vec<(String, Ipv4Net)> {
    parse_routes(&read("/proc/net/route")).collect()
}

/// Parses the kernel's table, whose numbers are hexadecimal and in the machine's byte order.
fn parse_routes(table: &str) -> impl Iterator<Item = (String, Ipv4Net)> {
    table.lines().filter_map(|line| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let address =
            |index: usize| Some(Ipv4Addr::from(u32::from_str_radix(fields.get(index)?, 16).ok()?.to_ne_bytes()));
        Some(((*fields.first()?).to_owned(), Ipv4Net::with_netmask(address(1)?, address(7)?).ok()?))
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_kernels_routes_are_read() {
        let table = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\n\
                     eth0\t0001A8C0\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n";
        assert_eq!(
            super::parse_routes(table).collect::<Vec<_>>(),
            [("eth0".to_owned(), "192.168.1.0/24".parse().unwrap())]
        );
    }
}
