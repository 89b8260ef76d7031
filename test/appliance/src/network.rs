//! A network without a way out: a bridge with the platform's name server, and a namespace for each peer.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use flynn_discoverd_client::Client;
use flynn_dns::{Directory, DnsConfig, DnsServer, ServiceView};
use nix::sched::{CloneFlags, unshare};
use parking_lot::Mutex;
use rustix::process::Pid;
use tokio::task::JoinSet;

use crate::SERVICE;

/// The address of the test itself, of discoverd and of the name server.
pub(crate) const BRIDGE: IpAddr = address(250);

/// An address that is used again gets the same hardware address, because its neighbours remember that.
const ATTACH_SCRIPT: &str = r#"
    number=${IP##*.}
    nsenter --net="$BRIDGE_NAMESPACE" ip link delete "peer$number" 2>/dev/null || true
    ip link add eth0 address "$(printf 02:00:00:00:00:%02x "$number")" type veth peer name "peer$number" netns "$BRIDGE_NAMESPACE"
    nsenter --net="$BRIDGE_NAMESPACE" ip link set "peer$number" master br0 up
    ip address add "$IP/24" dev eth0
    ip link set lo up
    ip link set eth0 up
    exec "$@"
"#;

pub(crate) const fn address(last: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, last))
}

pub(crate) struct Network {
    namespace: PathBuf,
    tasks: JoinSet<()>,
}

#[derive(Default)]
struct Names(Mutex<Option<ServiceView>>);

impl Directory for Names {
    fn service(&self, name: &str) -> Option<ServiceView> {
        self.0.lock().clone().filter(|_| name == SERVICE)
    }
}

impl Network {
    /// Moves this thread, with the threads and processes that it starts later, into a new network.
    pub(crate) fn enter() -> Self {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        run(&format!(
            "ip link set lo up
            ip link add br0 address 02:00:00:00:01:00 up type bridge
            ip address add {BRIDGE}/24 dev br0"
        ));

        let thread = std::fs::read_link("/proc/thread-self").unwrap();
        Self { namespace: Path::new("/proc").join(thread).join("ns/net"), tasks: JoinSet::new() }
    }

    /// Serves the names of the peers, and records a lease, by which the peers know the test as a host of their cluster.
    pub(crate) async fn act_as_host(&mut self, discovery: &Client) {
        let leases = serde_json::json!({"subnets": {"198.51.100.0-24": {"PublicIP": BRIDGE}}});
        discovery.document(flynn_lease::SERVICE).compare_and_set(0, leases).await.unwrap();

        let mut watch = discovery.watch(SERVICE);
        self.tasks.spawn(async move {
            let names = Arc::new(Names::default());
            let config = DnsConfig { listen: vec![(BRIDGE, 53).into()], upstreams: Vec::new(), ..DnsConfig::default() };
            let _server = DnsServer::start(config, names.clone()).unwrap();

            loop {
                watch.next().await;
                let view = watch.view();
                let instances = view.instances.values().map(Into::into).collect();
                let leader = view.leader.as_ref().map(|leader| Arc::new(leader.into()));
                *names.0.lock() = Some(ServiceView { instances, leader });
            }
        });
    }

    /// Makes the arguments that the caller adds run in a namespace with this address.
    pub(crate) fn attach(&self, command: &mut Command, ip: IpAddr) {
        command.args(["unshare", "--net", "sh", "-ec", ATTACH_SCRIPT, "-"]);
        command.env("IP", ip.to_string()).env("BRIDGE_NAMESPACE", &self.namespace);
    }

    pub(crate) fn partition(&self, peer: Pid) {
        let rules = format!(
            "table ip partition {{
                chain in {{ type filter hook input priority 0; iif eth0 ip saddr != {BRIDGE} drop; }}
                chain out {{ type filter hook output priority 0; oif eth0 ip daddr != {BRIDGE} drop; }}
            }}"
        );
        run(&format!("echo '{rules}' | nsenter --net --target {} nft -f -", peer.as_raw_nonzero()));
    }

    pub(crate) fn heal(&self, peer: Pid) {
        run(&format!("nsenter --net --target {} nft delete table ip partition", peer.as_raw_nonzero()));
    }
}

fn run(script: &str) {
    assert!(Command::new("sh").args(["-ec", script]).status().unwrap().success(), "cannot run {script}");
}
