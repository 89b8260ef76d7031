//! Hosts and containers for the tests. Everything lives in namespaces that only this process holds: it vanishes with
//! it.

use std::collections::BTreeSet;
use std::fs::File;
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use flynn_network::{Access, Attachment, CasError, Config, LeaseStore, LeaseStoreError, Leases, Network};
use flynn_types::id::{HostId, JobId};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use tokio::runtime::Runtime;
use tokio::sync::watch;

/// Timeout for every wait.
fn wait_timeout() -> Duration {
    flynn_test_support::timeout::seconds(20)
}

/// A lease document in memory, with compare-and-set.
pub(crate) struct MemoryStore {
    document: Mutex<(Leases, u64)>,
    changed: watch::Sender<u64>,
    pub(crate) unreachable: AtomicBool,
    /// The cluster's members.
    pub(crate) hosts: Mutex<Option<BTreeSet<HostId>>>,
    /// Number of calls to `hosts`.
    pub(crate) hosts_calls: AtomicU64,
}

impl MemoryStore {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            document: Mutex::default(),
            changed: watch::Sender::new(0),
            unreachable: AtomicBool::new(false),
            hosts: Mutex::default(),
            hosts_calls: AtomicU64::new(0),
        })
    }

    pub(crate) fn leases(&self) -> Leases {
        self.document.lock().unwrap().0.clone()
    }

    pub(crate) fn overwrite(&self, leases: Leases) {
        let mut document = self.document.lock().unwrap();
        *document = (leases, document.1 + 1);
        self.changed.send_replace(document.1);
    }

    fn check_reachable(&self) -> Result<(), LeaseStoreError> {
        if self.unreachable.load(Ordering::SeqCst) { Err(LeaseStoreError("no leader".into())) } else { Ok(()) }
    }
}

#[async_trait]
impl LeaseStore for MemoryStore {
    async fn read(&self) -> Result<(Leases, u64), LeaseStoreError> {
        self.check_reachable()?;
        tokio::task::yield_now().await; // lets other hosts interleave
        Ok(self.document.lock().unwrap().clone())
    }

    async fn compare_and_set(&self, leases: &Leases, index: u64) -> Result<(), CasError> {
        self.check_reachable()?;
        let mut document = self.document.lock().unwrap();
        if document.1 != index {
            return Err(CasError::Conflict);
        }
        *document = (leases.clone(), index + 1);
        self.changed.send_replace(document.1);
        Ok(())
    }

    fn hosts(&self) -> Option<BTreeSet<HostId>> {
        self.hosts_calls.fetch_add(1, Ordering::SeqCst);
        self.hosts.lock().unwrap().clone()
    }

    fn watch(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }
}

/// A switch and hosts on it: host N has 10.99.0.N, the switch itself 10.99.0.254.
pub(crate) struct Lan {
    pub(crate) switch: Arc<File>,
    pub(crate) store: Arc<MemoryStore>,
    pub(crate) dir: tempfile::TempDir,
}

impl Lan {
    pub(crate) fn new() -> Self {
        // A private mount namespace isolates this test's mounts and removes them when it exits.
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>).unwrap();
        let switch = new_namespace();
        run(&switch, "ip link add lan type bridge");
        run(&switch, "ip addr add 10.99.0.254/24 dev lan");
        run(&switch, "ip link set lan up");
        Self { switch, store: MemoryStore::new(), dir: tempfile::tempdir().unwrap() }
    }

    pub(crate) fn host(&self, number: u8) -> Host {
        let namespace = new_namespace();
        let there = format!("/proc/{}/fd/{}", std::process::id(), namespace.as_raw_fd());
        run(&self.switch, &format!("ip link add port{number} type veth peer name wan netns {there}"));
        run(&self.switch, &format!("ip link set port{number} master lan up"));
        run(&namespace, "ip link set lo up");
        run(&namespace, &format!("ip addr add 10.99.0.{number}/24 dev wan"));
        run(&namespace, "ip link set wan up");
        run(&namespace, "ip route add default via 10.99.0.254");
        let mut config = Config::new(format!("host{number}").parse().unwrap(), Ipv4Addr::new(10, 99, 0, number));
        config.pins_dir = self.dir.path().join(format!("host{number}"));
        std::fs::create_dir(&config.pins_dir).unwrap();
        let inside = Arc::clone(&namespace);
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .on_thread_start(move || setns(&*inside, CloneFlags::CLONE_NEWNET).unwrap())
            .build()
            .unwrap();
        Host { namespace, runtime, config, store: Arc::clone(&self.store), network: None }
    }

    pub(crate) fn start_host(&self, number: u8) -> Host {
        let mut host = self.host(number);
        host.start(None);
        host
    }
}

pub(crate) struct Host {
    pub(crate) namespace: Arc<File>,
    runtime: Runtime,
    pub(crate) config: Config,
    store: Arc<MemoryStore>,
    network: Option<Arc<Network>>,
}

impl Host {
    /// Runs a future on a thread in the host's namespace.
    pub(crate) fn run<T: Send + 'static>(&self, future: impl Future<Output = T> + Send + 'static) -> T {
        let limited = async { tokio::time::timeout(wait_timeout(), future).await.expect("done in time") };
        self.runtime.block_on(self.runtime.spawn(limited)).unwrap()
    }

    pub(crate) fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        drop(self.runtime.spawn(future));
    }

    pub(crate) fn start(&mut self, saved: Option<flynn_network::Lease>) {
        let (config, store) = (self.config.clone(), Arc::clone(&self.store));
        let network = self.run(async move { Network::start(config, store, saved).await }).unwrap();
        self.network = Some(Arc::new(network));
    }

    pub(crate) fn network(&self) -> Arc<Network> {
        Arc::clone(self.network.as_ref().unwrap())
    }

    /// Shuts the network down and returns the lease to save.
    pub(crate) fn stop(&mut self) -> flynn_network::Lease {
        let network = self.network.take().unwrap();
        let lease = network.lease().borrow().clone().unwrap();
        self.run(async move { network.shutdown().await });
        lease
    }

    pub(crate) fn pin(&self, job: &JobId) -> PathBuf {
        self.config.pins_dir.join(job.as_str()).join("netns")
    }

    /// A container of an app, with an address and an interface.
    pub(crate) fn container(&self, name: &str) -> Container {
        self.container_with(name, Access::Discovery)
    }

    pub(crate) fn container_with(&self, name: &str, access: Access) -> Container {
        let job = job(name);
        let network = self.network();
        let pin = self.pin(&job);
        let (id, path) = (job.clone(), pin.clone());
        let attachment = self.run(async move {
            let ip = network.allocate_or_extend(&id).await.unwrap();
            network.attach(&id, ip, access, &path).await.unwrap()
        });
        let namespace = Arc::new(File::open(&pin).unwrap());
        Container { job, attachment, namespace }
    }
}

pub(crate) fn job(name: &str) -> JobId {
    format!("host-{name}").parse().unwrap()
}

pub(crate) struct Container {
    pub(crate) job: JobId,
    pub(crate) attachment: Attachment,
    pub(crate) namespace: Arc<File>,
}

impl Container {
    pub(crate) fn ip(&self) -> Ipv4Addr {
        self.attachment.ip
    }

    pub(crate) fn echo(&self) -> Echo {
        Echo::start(&self.namespace, self.ip())
    }

    pub(crate) fn client(&self) -> UdpSocket {
        client(&self.namespace)
    }
}

pub(crate) fn client(namespace: &File) -> UdpSocket {
    let socket = inside(namespace, || UdpSocket::bind("0.0.0.0:0").unwrap());
    socket.set_read_timeout(Some(Duration::from_millis(200) * flynn_test_support::timeout::factor())).unwrap();
    socket
}

/// Responds to each datagram with the sender's address and the datagram.
pub(crate) struct Echo {
    pub(crate) address: SocketAddr,
    stop: Arc<AtomicBool>,
}

impl Echo {
    pub(crate) fn start(namespace: &File, ip: Ipv4Addr) -> Self {
        let socket = inside(namespace, || UdpSocket::bind((ip, 0)).unwrap());
        socket.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
        let address = socket.local_addr().unwrap();
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        std::thread::spawn(move || {
            let mut buffer = [0; 65536];
            while !stopped.load(Ordering::SeqCst) {
                if let Ok((len, from)) = socket.recv_from(&mut buffer) {
                    let mut response = format!("{}|", from.ip()).into_bytes();
                    response.extend(&buffer[..len.min(64)]);
                    let _ = socket.send_to(&response, from);
                }
            }
        });
        Self { address, stop }
    }
}

impl Drop for Echo {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
    }
}

/// Sends one datagram and returns the source address that the server saw, or `None` on timeout. Ignores late responses
/// to other messages.
pub(crate) fn ping(client: &UdpSocket, to: SocketAddr, message: &[u8]) -> Option<Ipv4Addr> {
    client.send_to(message, to).ok()?;
    let mut buffer = [0; 2048];
    loop {
        let len = match client.recv(&mut buffer) {
            // The end of a program that another thread has started interrupts a read that has a time limit.
            Err(err) if err.kind() == std::io::ErrorKind::Interrupted => continue,
            received => received.ok()?,
        };
        let mut parts = buffer[..len].splitn(2, |byte| *byte == b'|');
        let (source, echoed) = (parts.next()?, parts.next()?);
        if message.starts_with(echoed) {
            return std::str::from_utf8(source).ok()?.parse().ok();
        }
    }
}

pub(crate) fn wait_until(what: &str, mut done: impl FnMut() -> bool) {
    let end = Instant::now() + wait_timeout();
    while !done() {
        assert!(Instant::now() < end, "timed out waiting until: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Waits until `from` reaches `to`, and returns the source address that the server saw.
pub(crate) fn wait_until_reachable(from: &UdpSocket, to: SocketAddr) -> Ipv4Addr {
    static SEQUENCE: AtomicU64 = AtomicU64::new(0);
    let mut source = None;
    wait_until(&format!("{to} answers"), || {
        let message = format!("hello {}.", SEQUENCE.fetch_add(1, Ordering::Relaxed));
        source = ping(from, to, message.as_bytes());
        source.is_some()
    });
    source.unwrap()
}

fn new_namespace() -> Arc<File> {
    std::thread::spawn(|| {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        Arc::new(File::open("/proc/thread-self/ns/net").unwrap())
    })
    .join()
    .unwrap()
}

/// Runs a closure on a thread in a namespace.
pub(crate) fn inside<T: Send>(namespace: &File, job: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            setns(namespace, CloneFlags::CLONE_NEWNET).unwrap();
            job()
        });
        thread.join().unwrap()
    })
}

/// Runs a command in a namespace and returns its output.
pub(crate) fn run(namespace: &File, command: &str) -> String {
    let output = inside(namespace, || {
        let mut words = command.split(' ');
        Command::new(words.next().unwrap()).args(words).output().unwrap()
    });
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command}: {errors}");
    String::from_utf8(output.stdout).unwrap()
}

pub(crate) fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

/// Names of a host's interfaces.
pub(crate) fn interfaces(host: &Host) -> Vec<String> {
    let listing = run(&host.namespace, "ip -br link");
    listing.lines().filter_map(|line| line.split(['@', ' ']).next()).map(str::to_owned).collect()
}
