//! A discoverd, and peers that tests start, stop, freeze and kill. A peer is known by the number of its volume.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::marker::PhantomData;
use std::net::IpAddr;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Child;

use flynn_discoverd::{Config, Discoverd};
use flynn_discoverd_client::Client;
use flynn_types::database::DatabaseUsage;
use flynn_types::discoverd::Instance;
use flynn_types::sirenia::{ClusterState, Status};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::net::TcpListener;

use crate::network::{self, Network};
use crate::{ADMIN_PASSWORD, APP_PASSWORD, Engine, SERVICE, container, wait_until};

/// How much of each peer's log a failed test prints.
const LOG_LINES: usize = 60;

pub struct Cluster<E> {
    pub discovery: Client,
    discovery_address: String,
    root: PathBuf,
    jobs: BTreeMap<u8, Job>,
    started_jobs: u8,
    network: Option<Network>,
    _discoverd: Discoverd,
    dir: tempfile::TempDir,
    engine: PhantomData<E>,
}

/// The peers of a whole cluster.
#[derive(Clone, Copy, Debug)]
pub struct Roles {
    pub primary: u8,
    pub sync: u8,
    pub last: u8,
}

struct Job {
    ip: IpAddr,
    instance: Instance,
    child: Child,
}

impl Job {
    fn signal_all(&self, signal: Signal) {
        let _ = kill_process_group(Pid::from_child(&self.child), signal);
    }

    /// Signals the first process of the job's namespace.
    fn signal_peer(&self, signal: Signal) -> Option<()> {
        kill_process(self.peer_pid()?, signal).ok()
    }

    fn peer_pid(&self) -> Option<Pid> {
        let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", self.child.id())).ok()?;
        Pid::from_raw(children.trim().parse().ok()?)
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            // The child outlives the peer until all processes of the namespace are gone.
            self.signal_all(Signal::STOP);
            let signal = if self.signal_peer(Signal::KILL).is_some() { Signal::CONT } else { Signal::KILL };
            let _ = kill_process(Pid::from_child(&self.child), signal);
            let _ = self.child.wait();
        }
    }
}

/// Returns an address unique to this test process: in its own network, or else on loopback.
fn address<E: Engine>(last: u8) -> IpAddr {
    if E::HAS_NETWORK {
        return network::address(last);
    }
    let [.., high, low] = std::process::id().to_be_bytes();
    IpAddr::from([127, 16 + high % 128, low, last])
}

impl<E: Engine> Cluster<E> {
    async fn empty() -> Self {
        let root = container::unpack(E::IMAGE, E::HAS_NETWORK.then_some(network::BRIDGE));
        flynn_test_support::syncs::skip().expect("these tests run as root");
        let mut network = E::HAS_NETWORK.then(Network::enter);
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("hosts"), "").unwrap();

        let listener = TcpListener::bind((address::<E>(250), 0)).await.unwrap();
        let addr = listener.local_addr().unwrap();
        let config = Config { register: false, ..Config::new("h1", addr, dir.path().join("raft.redb"), vec![]) };
        let discoverd = Discoverd::start(config, vec![listener]).await.unwrap();
        let discovery = Client::from_list(&addr.to_string()).unwrap();
        if let Some(network) = &mut network {
            network.act_as_host(&discovery).await;
        }
        Self {
            _discoverd: discoverd,
            discovery,
            network,
            discovery_address: addr.to_string(),
            root,
            jobs: BTreeMap::new(),
            started_jobs: 0,
            dir,
            engine: PhantomData,
        }
    }

    /// Starts peer 1 as a singleton.
    pub async fn of_one(vars: &[(&str, &str)]) -> Self {
        let mut cluster = Self::empty().await;
        cluster.start_with(1, &[vars, &[("SINGLETON", "true")]].concat());
        cluster.wait_until_writable(1).await;
        E::prepare(&cluster).await;
        cluster
    }

    pub async fn of_three() -> (Self, Roles) {
        let mut cluster = Self::empty().await;
        for peer in 1..=3 {
            cluster.start(peer);
        }
        let roles = cluster.wait_until_whole().await;
        E::prepare(&cluster).await;
        (cluster, roles)
    }

    pub fn volume(&self, peer: u8) -> PathBuf {
        self.dir.path().join(peer.to_string())
    }

    pub fn ip(&self, peer: u8) -> IpAddr {
        self.jobs[&peer].ip
    }

    /// Returns the output of all jobs of a peer.
    pub fn log(&self, peer: u8) -> String {
        String::from_utf8_lossy(&fs::read(self.volume(peer).with_extension("log")).unwrap()).into_owned()
    }

    /// Starts a peer at a new address.
    pub fn start(&mut self, peer: u8) {
        self.start_with(peer, &[]);
    }

    pub fn start_with(&mut self, peer: u8, vars: &[(&str, &str)]) {
        // Each peer has a range of its own, so no address is used twice at a time.
        self.started_jobs = (self.started_jobs + 1) % 40;
        let ip = address::<E>(peer * 40 + self.started_jobs);
        let instance = Instance::new("tcp", &format!("{ip}:{}", E::PORT), BTreeMap::new());
        let log = File::options().create(true).append(true).open(self.volume(peer).with_extension("log")).unwrap();

        let mut command = container::command(&self.root, &self.volume(peer));
        if let Some(network) = &self.network {
            network.attach(&mut command, ip);
        }
        command.arg(std::env::current_exe().unwrap()).args(["--exact", "peer", "--nocapture"]);
        command.env("PEER_ADDRESS", &instance.addr).env("DISCOVERD", &self.discovery_address);
        command.env("ADMIN_PASSWORD", ADMIN_PASSWORD).env("REDIS_PASSWORD", APP_PASSWORD).env("SERVER_MEMORY", "256MB");
        command.envs(vars.iter().copied()).stdout(log.try_clone().unwrap()).stderr(log).process_group(0);
        self.jobs.insert(peer, Job { ip, instance, child: command.spawn().unwrap() });
    }

    /// Shuts a peer down as a deployment does.
    pub async fn stop(&mut self, peer: u8) {
        let mut job = self.jobs.remove(&peer).unwrap();
        job.signal_peer(Signal::TERM).unwrap();
        let status = wait_until("the peer exits", async || job.child.try_wait().unwrap()).await;
        assert!(status.success(), "peer {peer} exited with {status}");
    }

    /// Kills peers with their servers at the same moment.
    pub async fn kill(&mut self, peers: &[u8]) {
        for peer in peers {
            self.freeze(*peer);
        }
        for peer in peers {
            let id = self.jobs.remove(peer).unwrap().instance.id.clone();
            let _ = self.discovery.remove_instance(SERVICE, &id).await; // as the job's host does
        }
    }

    pub fn freeze(&self, peer: u8) {
        self.jobs[&peer].signal_all(Signal::STOP);
    }

    pub fn thaw(&self, peer: u8) {
        self.jobs[&peer].signal_all(Signal::CONT);
    }

    /// Cuts a peer off from the other peers. It still reaches discoverd and the apps.
    pub fn partition(&self, peer: u8) {
        self.network.as_ref().expect("the engine has a network").partition(self.jobs[&peer].peer_pid().unwrap());
    }

    pub fn heal(&self, peer: u8) {
        self.network.as_ref().expect("the engine has a network").heal(self.jobs[&peer].peer_pid().unwrap());
    }

    /// Spares a test the wait until the registration of a frozen peer expires.
    pub async fn expire(&self, peer: u8) {
        let _ = self.discovery.remove_instance(SERVICE, &self.jobs[&peer].instance.id).await;
    }

    /// Returns the client with which the controller reaches a peer.
    pub fn client(&self, peer: u8) -> flynn_sirenia_client::Client {
        flynn_sirenia_client::Client::of(&self.jobs[&peer].instance).unwrap()
    }

    pub async fn status(&self, peer: u8) -> Option<Status> {
        self.client(peer).status().await.ok()
    }

    pub async fn wait_until_writable(&self, peer: u8) {
        let what = format!("peer {peer} takes writes");
        wait_until(&what, async || self.status(peer).await?.database?.read_write.then_some(())).await;
    }

    /// Waits until three peers replicate and the primary takes writes.
    pub async fn wait_until_whole(&self) -> Roles {
        wait_until("three peers replicate", async || {
            let state = ClusterState::from_meta(&self.discovery.meta(SERVICE).await.ok()??).ok()??;
            let primary = self.peer_at(state.primary.as_ref()?)?;
            let roles = Roles {
                primary,
                sync: self.peer_at(state.sync.as_ref()?)?,
                last: self.peer_at(state.asyncs.first()?)?,
            };

            for (upstream, downstream) in [(primary, roles.sync), (roles.sync, roles.last)] {
                let database = self.status(upstream).await?.database?;
                if self.peer_at(&database.synced_downstream?)? != downstream
                    || database.read_write != (upstream == primary)
                {
                    return None;
                }
            }
            Some(roles)
        })
        .await
    }

    fn peer_at(&self, instance: &Instance) -> Option<u8> {
        self.jobs.iter().find(|(_, job)| job.instance.addr == instance.addr).map(|(peer, _)| *peer)
    }

    /// Runs a script in the image, as a job of an app. Returns its output, as an error if it fails. Scripts share their
    /// working directory, and without a network only the name `leader.db.discoverd` resolves.
    pub async fn shell(&self, script: &str) -> Result<String, String> {
        let leader = self.discovery.leader(SERVICE).await.unwrap().expect("there is a leader");
        let (host, _) = leader.host_port().unwrap();
        fs::write(self.dir.path().join("hosts"), format!("{host} leader.{SERVICE}.discoverd\n")).unwrap();

        let mut command = container::command(&self.root, &self.dir.path().join("app"));
        command.arg("chroot").arg(&self.root).args(["bash", "-eo", "pipefail", "-c"]);
        command.arg(format!("cd /data; exec 2>&1; {script}"));
        let output = tokio::process::Command::from(command).kill_on_drop(true).output().await.unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim().to_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    /// Copies a file into the working directory of [`Self::shell`].
    pub fn copy_for_shell(&self, path: &str) {
        let dir = self.dir.path().join("app");
        fs::create_dir_all(&dir).unwrap();
        fs::copy(path, dir.join(path.rsplit('/').next().unwrap_or(path))).unwrap();
    }

    /// Sends a request for a path below `/tenants` to the primary, with further options of curl.
    pub async fn tenants(&self, method: &str, path: &str, options: &str) -> Result<String, String> {
        let url = format!("http://leader.{SERVICE}.discoverd:{}/tenants/{path}", E::PORT + 1);
        self.shell(&format!("curl -sS --fail-with-body -u :{APP_PASSWORD} -X {method} {options} {url}")).await
    }

    pub async fn usage(&self, path: &str) -> DatabaseUsage {
        serde_json::from_str(&self.tenants("GET", path, "").await.unwrap()).unwrap()
    }
}

impl<E> Drop for Cluster<E> {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for peer in 1..=5 {
            let Ok(log) = fs::read(self.dir.path().join(format!("{peer}.log"))) else { continue };
            let log = String::from_utf8_lossy(&log);
            let lines: Vec<_> = log.lines().filter(|line| !line.contains("[Note] InnoDB")).collect();
            let end = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
            let _ = writeln!(std::io::stderr(), "--- peer {peer}\n{end}");
        }
    }
}
