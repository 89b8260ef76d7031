//! Unpacks an image, and runs processes in it. Their mounts and children end with them.

use std::fs::{self, File};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use flynn_image::{Builder, Config, Silent};
use flynn_sirenia::Membership;
use flynn_types::discoverd::Instance;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

const MOUNT_SCRIPT: &str = r#"
    mount --bind -o ro "$IMAGE_ROOT" "$IMAGE_ROOT"
    mount --bind /dev "$IMAGE_ROOT/dev"
    mount -t tmpfs tmpfs "$IMAGE_ROOT/dev/shm"
    mount -t proc proc "$IMAGE_ROOT/proc"
    mount --bind -o ro /sys "$IMAGE_ROOT/sys"
    mount -t tmpfs tmpfs "$IMAGE_ROOT/tmp"
    mount --bind "$VOLUME" "$IMAGE_ROOT/data"
    mount --bind "$VOLUME/../hosts" "$IMAGE_ROOT/etc/hosts"
    exec "$@"
"#;

/// Builds an image, and returns a directory in the user's cache that has its files.
pub(crate) fn unpack(image: &str, name_server: Option<IpAddr>) -> PathBuf {
    let home = std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".cache"));
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).or(home).expect("HOME is set").join("flynn");
    let unpacked = cache.join("unpacked");
    fs::create_dir_all(&unpacked).unwrap();
    let lock = File::create(unpacked.join(format!("{image}.lock"))).unwrap();
    lock.lock().unwrap();

    let recipes = flynn_test_support::checkout::images_dir();
    let manifest = Builder::new(Config::new(recipes, &cache)).build(image, &Silent).unwrap().manifest.unwrap();
    let root = unpacked.join(format!("{image}-{:.12}", manifest.id()));
    if root.is_dir() {
        return root;
    }

    let unfinished = tempfile::tempdir_in(&unpacked).unwrap();
    let files = unfinished.path().join("root");
    for layer in manifest.rootfs.iter().flat_map(|rootfs| &rootfs.layers) {
        let layer = cache.join(format!("layers/{}.squashfs", layer.id));
        let status = Command::new("unsquashfs").args(["-q", "-n", "-f", "-d"]).args([&files, &layer]).status();
        assert!(status.unwrap().success(), "cannot unpack {}", layer.display());
    }
    fs::create_dir_all(files.join("data")).unwrap();
    fs::write(files.join("etc/hosts"), "").unwrap();
    fs::write(files.join("etc/nsswitch.conf"), "hosts: files\n").unwrap();
    if let Some(ip) = name_server {
        fs::write(files.join("etc/nsswitch.conf"), "hosts: dns\n").unwrap();
        fs::write(files.join("etc/resolv.conf"), format!("nameserver {ip}\n")).unwrap();
    }
    fs::rename(files, &root).unwrap();
    root
}

/// Returns a command that mounts `volume` as `/data` below `root`, and runs the arguments that the caller adds.
pub(crate) fn command(root: &Path, volume: &Path) -> Command {
    fs::create_dir_all(volume).unwrap();
    let mut command = Command::new("setpriv");
    command.args([
        "--pdeathsig",
        "KILL",
        "unshare",
        "--mount",
        "--pid",
        "--kill-child",
        "sh",
        "-ec",
        MOUNT_SCRIPT,
        "-",
    ]);
    command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").env("IMAGE_ROOT", root).env("VOLUME", volume);
    command.stdin(Stdio::null());
    command
}

/// The arguments of an engine's `run`.
pub struct PeerJob {
    pub ip: IpAddr,
    pub membership: Membership,
    pub listener: TcpListener,
    pub shutdown: CancellationToken,
}

/// Enters the image if a [`crate::Cluster`] has started this process as a peer.
pub async fn enter_peer() -> Option<PeerJob> {
    let var = |name| std::env::var(name).ok();
    let address: SocketAddr = var("PEER_ADDRESS")?.parse().unwrap();
    rustix::process::chroot(var("IMAGE_ROOT")?).unwrap();
    std::env::set_current_dir("/").unwrap();
    tracing_subscriber::fmt().with_ansi(false).init();

    let shutdown = CancellationToken::new();
    let stop = shutdown.clone();
    let mut terminate = signal(SignalKind::terminate()).unwrap();
    tokio::spawn(async move {
        terminate.recv().await;
        stop.cancel();
    });

    let membership = Membership {
        service: crate::SERVICE.to_owned(),
        singleton: var("SINGLETON").is_some(),
        discovery: flynn_discoverd_client::Client::from_list(&var("DISCOVERD")?).unwrap(),
        instance: Instance::new("tcp", &address.to_string(), Default::default()),
        version: "dev".to_owned(),
        linger: Duration::ZERO,
    };
    let listener = TcpListener::bind((address.ip(), address.port() + 1)).await.unwrap();
    Some(PeerJob { ip: address.ip(), membership, listener, shutdown })
}
