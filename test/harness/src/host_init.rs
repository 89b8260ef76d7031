//! Process 1 of a host's namespaces.
//!
//! `unshare` starts it in new mount, network, PID, UTS and IPC namespaces. It mounts private system directories
//! (`/proc`, `/sys`, `/run`, `/dev/shm` and `/etc`), starts the daemon on request, and reaps children. When it exits,
//! the kernel kills all processes of the host, which simulates a power cut.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

use anyhow::Context as _;
use flynn_types::host::Mountspec;
use nix::mount::{MsFlags, mount};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::wait::{WaitStatus, waitpid};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::control::{DaemonState, Request, Response, SOCKET};
use crate::shared_layers;

/// `init.json` in the host's directory.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct InitConfig {
    pub(crate) hostname: String,
    /// Exit when stdin closes.
    pub(crate) owned: bool,
    /// An ext4 file system to mount on `state`.
    pub(crate) disk: Option<PathBuf>,
    /// Whether syncs reach the machine's disk. Only a test does without.
    pub(crate) is_durable: bool,
    /// A squashfs whose files become the host's root.
    pub(crate) root_image: Option<PathBuf>,
    pub(crate) shared_layers: Vec<Mountspec>,
}

/// Holds this process's pid in the machine's namespace; written when the host is ready.
pub(crate) const PID_FILE: &str = "init.pid";
/// Holds the host's `mountinfo` from before it mounted anything: copies of what the machine had mounted at the boot.
pub(crate) const INHERITED_MOUNTS_FILE: &str = "inherited-mounts";

type Mountpoint<'a> = (&'a str, &'a Path, &'a str, MsFlags, &'a str);

/// Runs as process 1 of the host in `dir` until it is killed.
pub fn run(dir: &Path) -> anyhow::Result<()> {
    let config = std::fs::read(dir.join("init.json")).context("read init.json")?;
    let config: InitConfig = serde_json::from_slice(&config).context("parse init.json")?;
    // Blocked before any thread exists: the main thread alone takes it.
    let mut sigchld = SigSet::empty();
    sigchld.add(Signal::SIGCHLD);
    sigchld.thread_block().context("block SIGCHLD")?;

    let outer = std::fs::read_link("/proc/self").context("read /proc/self")?;
    nix::unistd::sethostname(&config.hostname).context("set the host name")?;
    release_mounts_of_other_tests(dir)?;
    let inherited = std::fs::read("/proc/self/mountinfo").context("read the inherited mounts")?;
    std::fs::write(dir.join(INHERITED_MOUNTS_FILE), inherited).context("record the inherited mounts")?;
    mount_system_dirs(dir, &config)?;
    if let Some(image) = &config.root_image {
        enter_own_root(dir, image)?;
    }
    let store = dir.join("state/volumes/layers");
    let layers = config.shared_layers.iter().map(|layer| shared_layers::add(&store, layer));
    let _busy_mounts = layers.collect::<anyhow::Result<Vec<_>>>().context("add the shared layers")?;
    // A disk of its own can lose its unsynced writes, so there the syncs must happen.
    if !config.is_durable && config.disk.is_none() {
        flynn_test_support::syncs::skip().context("skip syncs")?;
    }

    let daemon = Arc::new(Mutex::new(DaemonState::default()));
    let listener = UnixListener::bind(SOCKET).with_context(|| format!("listen on {SOCKET}"))?;
    let served = Arc::clone(&daemon);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            // One caller at a time: there is one harness.
            let _ = serve(stream, &served);
        }
    });
    if config.owned {
        std::thread::spawn(|| {
            let _ = std::io::stdin().read_to_end(&mut Vec::new());
            std::process::exit(0);
        });
    }
    let file = dir.join(PID_FILE);
    std::fs::write(file.with_extension("new"), outer.as_os_str().as_encoded_bytes()).context("write init.pid")?;
    std::fs::rename(file.with_extension("new"), &file).context("rename init.pid")?;
    loop {
        match waitpid(None, None) {
            Ok(status) => record_exit(&daemon, status),
            // There are no children. If one exits before this wait, its signal is pending.
            Err(_) => {
                let _ = sigchld.wait();
            }
        }
    }
}

fn record_exit(daemon: &Mutex<DaemonState>, status: WaitStatus) {
    let words = match status {
        WaitStatus::Exited(_, code) => format!("exit status {code}"),
        WaitStatus::Signaled(_, signal, _) => format!("killed by {signal}"),
        _ => return,
    };
    let mut state = daemon.lock();
    if status.pid().is_some_and(|pid| *state == DaemonState::Running(pid.as_raw())) {
        *state = DaemonState::Ended(words);
    }
}

/// A new mount namespace starts with a copy of every mount. The copy of another test's mount would keep that test's loop device
/// busy for as long as this host lives.
fn release_mounts_of_other_tests(dir: &Path) -> anyhow::Result<()> {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").context("read the inherited mounts")?;
    let points = mounts.lines().filter_map(|line| line.split(' ').nth(4));
    let test_folders = std::env::temp_dir().join("flynn-");
    let cluster = dir.parent().context("a host's directory is in the cluster's")?;

    for point in points.filter(|point| point.starts_with(&*test_folders.to_string_lossy())) {
        let is_ours = cluster.starts_with(point) || Path::new(point).starts_with(cluster);
        if !is_ours {
            // This fails if the mount has gone with its parent, or if its test has removed the folder meanwhile.
            let _ = nix::mount::umount2(point, nix::mount::MntFlags::MNT_DETACH);
        }
    }
    Ok(())
}

/// Gives the host its own system directories.
fn mount_system_dirs(dir: &Path, config: &InitConfig) -> anyhow::Result<()> {
    let none = MsFlags::empty();
    let cgroups = dir.join("cgroups");
    std::fs::create_dir_all(&cgroups)?;
    let (etc, work) = (dir.join("etc"), dir.join("etc-work"));
    for directory in [&etc, &work] {
        std::fs::create_dir_all(directory)?;
    }
    let overlay = format!("lowerdir=/etc,upperdir={},workdir={}", etc.display(), work.display());
    let mounts: [Mountpoint<'_>; 6] = [
        // Cgroups live below the sysfs that is replaced here, so they are carried over.
        ("/sys/fs/cgroup", &cgroups, "", MsFlags::MS_BIND | MsFlags::MS_REC, ""),
        ("sysfs", Path::new("/sys"), "sysfs", none, ""),
        ("proc", Path::new("/proc"), "proc", none, ""),
        ("run", Path::new("/run"), "tmpfs", none, "mode=755"),
        ("etc", Path::new("/etc"), "overlay", none, &overlay),
        ("shm", Path::new("/dev/shm"), "tmpfs", none, "mode=1777"),
    ];
    for (source, target, kind, flags, data) in mounts {
        mount(Some(source), target, Some(kind), flags, Some(data))
            .with_context(|| format!("mount {source} on {}", target.display()))?;
    }
    mount(Some(&cgroups), "/sys/fs/cgroup", None::<&str>, MsFlags::MS_MOVE, None::<&str>)
        .context("move control groups to /sys/fs/cgroup")?;
    if let Some(disk) = &config.disk {
        // mount(8) finds a free loop device, which is released on unmount.
        let target = dir.join("state");
        // A sync still writes to the image, which is all that a simulated power cut needs. A barrier would also sync the image.
        let options = if config.is_durable { "loop" } else { "loop,nobarrier" };
        let status =
            Command::new("mount").args(["-o", options]).arg(disk).arg(&target).status().context("run mount")?;
        anyhow::ensure!(status.success(), "mount {} on {}: {status}", disk.display(), target.display());
    }
    Ok(())
}

/// Makes `root` in the host's directory its root. The first boot unpacks the image there.
fn enter_own_root(dir: &Path, image: &Path) -> anyhow::Result<()> {
    let root = dir.join("root");
    if !root.exists() {
        let status =
            Command::new("unsquashfs").args(["-quiet", "-no-progress", "-dest"]).arg(&root).arg(image).status();
        anyhow::ensure!(status.context("run unsquashfs")?.success(), "cannot unpack {}", image.display());
    }
    for name in ["etc/hostname", "etc/hosts", "etc/resolv.conf"] {
        std::fs::copy(dir.join(name), root.join(name)).with_context(|| format!("copy {name}"))?;
    }
    let bind = |source: &Path, target: &Path, flags| {
        std::fs::create_dir_all(target)?;
        mount(Some(source), target, None::<&str>, MsFlags::MS_BIND | flags, None::<&str>)
            .with_context(|| format!("mount {} on {}", source.display(), target.display()))
    };
    bind(&root, &root, MsFlags::empty())?;
    for name in ["dev", "proc", "sys", "run"] {
        bind(&Path::new("/").join(name), &root.join(name), MsFlags::MS_REC)?;
    }
    let cluster = dir.parent().context("a host's directory is in the cluster's")?;
    bind(cluster, &root.join(cluster.strip_prefix("/")?), MsFlags::empty())?;
    // This stacks the old root on the new one, from where it is detached.
    std::env::set_current_dir(&root)?;
    nix::unistd::pivot_root(".", ".").context("change the root")?;
    nix::mount::umount2(".", nix::mount::MntFlags::MNT_DETACH).context("unmount the machine's root")?;
    Ok(std::env::set_current_dir("/")?)
}

fn serve(mut stream: UnixStream, daemon: &Mutex<DaemonState>) -> anyhow::Result<()> {
    let mut line = String::new();
    BufReader::new(&stream).read_line(&mut line)?;
    let response =
        match serde_json::from_str(&line).context("parse the request").and_then(|request| handle(request, daemon)) {
            Ok(state) => Response::Daemon(state),
            Err(err) => Response::Failed(format!("{err:#}")),
        };
    let mut response = serde_json::to_vec(&response)?;
    response.push(b'\n');
    Ok(stream.write_all(&response)?)
}

fn handle(request: Request, daemon: &Mutex<DaemonState>) -> anyhow::Result<DaemonState> {
    // Hold the lock while starting the daemon, so that its exit cannot be recorded before its start.
    let mut state = daemon.lock();
    if let Request::Start { command, env, log } = request
        && !matches!(*state, DaemonState::Running(_))
    {
        *state = DaemonState::Running(start(&command, &env, &log)?);
    }
    Ok(state.clone())
}

fn start(command: &[String], env: &BTreeMap<String, String>, log: &Path) -> anyhow::Result<i32> {
    let (program, arguments) = command.split_first().context("the daemon's command is empty")?;
    // Check first, because process 1 also reaps a child that failed to execute.
    anyhow::ensure!(!program.contains('/') || Path::new(program).is_file(), "there is no program {program}");
    let log = std::fs::File::options().create(true).append(true).open(log).context("open the daemon's output")?;
    let child = Command::new(program)
        .args(arguments)
        .env_clear()
        .envs(env)
        .current_dir("/")
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()
        .with_context(|| format!("start {program}"))?;
    Ok(i32::try_from(child.id())?)
}
