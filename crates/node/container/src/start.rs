//! Starting a container.

use std::fs::File;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use flynn_tasks::blocking;
use flynn_types::id::JobId;
use flynn_types::init::{InitState, MonitorConfig, files};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, ChildStdin, Command};
use tracing::debug;

use crate::bundle::{self, Outcome, SupervisorConfig, UserNamespaceConfig};
use crate::cgroup::CgroupError;
use crate::client::Container;
use crate::oci::{self, InvalidSpec};
use crate::profile::{self, ProfileError};
use crate::runtime::Runtime;
use crate::spec::ContainerSpec;

/// An idle host needs only milliseconds, but a host that starts all its jobs after a power cut is much slower.
const SUPERVISOR_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for init to report its first state.
const INIT_TIMEOUT: Duration = Duration::from_secs(10);
/// In bytes.
const MAX_OUTCOME_LEN: u64 = 64 * 1024;

/// Why a container was not started. The text is shown to the user. The partly created container has been removed.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    InvalidSpec(#[from] InvalidSpec),
    #[error("the job's root file system {path} cannot be used")]
    Root {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("mount {target}: the host has no {source_path}", target = target.display(), source_path = source_path.display())]
    MountSource {
        source_path: PathBuf,
        target: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    Profile(#[from] ProfileError),
    #[error("prepare run directory {path}")]
    RunDir {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("prepare the container's cgroup")]
    Cgroup(#[from] CgroupError),
    #[error("start supervisor {command:?}")]
    Spawn {
        command: String,
        #[source]
        source: io::Error,
    },
    /// The supervisor's error message.
    #[error("create the container: {0}")]
    Create(String),
    #[error("creating the container took longer than {} s", SUPERVISOR_TIMEOUT.as_secs())]
    Timeout,
    /// The text that clients know for an init process that cannot be reached.
    #[error("failed to connect to container")]
    Connect(#[source] io::Error),
    /// Init's error message.
    #[error("{0}")]
    Init(String),
}

/// A supervisor process that is ready to build a container. The process exits if this is dropped unused.
#[derive(Debug)]
pub struct Supervisor {
    runtime: Runtime,
    run_dir: PathBuf,
    process: Child,
    /// A byte starts the build; EOF makes the process exit.
    start_signal: ChildStdin,
}

impl Runtime {
    /// Builds the container and returns when its init process waits to be resumed. On error nothing of it is left but
    /// the run directory itself.
    pub async fn start(&self, spec: ContainerSpec) -> Result<Container, StartError> {
        self.supervisor(&spec.job_id, &spec.run_dir, &spec.partition).await?.start(spec).await
    }

    /// Spawns the supervisor in a new or emptied run directory. It initializes while the caller prepares the root file
    /// system and the network: moving to its cgroup alone may take 10 ms.
    pub async fn supervisor(&self, job_id: &JobId, run_dir: &Path, partition: &str) -> Result<Supervisor, StartError> {
        if let Some(cgroup) = self.cgroup_of(run_dir)
            && self.inner.cgroups.exists(&cgroup)
        {
            debug!(%job_id, "removing an earlier container of the job");
            self.destroy(run_dir).await;
        }
        let config = SupervisorConfig {
            container_id: job_id.to_string(),
            init_binary: self.inner.config.init_binary.clone(),
            cgroup: self.inner.cgroups.container(partition, job_id.as_str()),
            monitor_cgroups: self.inner.cgroups.monitor_directories()?,
            ..SupervisorConfig::default()
        };
        let directory = run_dir.to_owned();
        let runtime = self.clone();
        let log = blocking(move || {
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
            runtime.clear_run_dir(&directory);
            bundle::save(&directory, &config)?;
            bundle::open_log(&directory)
        });
        let in_run_dir = |source| StartError::RunDir { path: run_dir.to_owned(), source };
        self.spawn(run_dir, log.await.map_err(task_failed)?.map_err(in_run_dir)?)
    }

    fn spawn(&self, run_dir: &Path, log: File) -> Result<Supervisor, StartError> {
        let command = &self.inner.config.supervisor;
        let failed = |source| StartError::Spawn { command: command.join(" "), source };
        let [program, arguments @ ..] = command.as_slice() else { return Err(failed(io::ErrorKind::NotFound.into())) };
        // An empty environment: LISTEN_FDS of a socket-activated daemon would change which descriptors the container
        // inherits, and other environment variables must not leak.
        let mut process = Command::new(program)
            .args(arguments)
            .arg(run_dir)
            .env_clear()
            .current_dir("/")
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
            .map_err(failed)?;
        let start_signal = process.stdin.take().ok_or_else(|| failed(io::ErrorKind::BrokenPipe.into()))?;
        Ok(Supervisor { runtime: self.clone(), run_dir: run_dir.to_owned(), process, start_signal })
    }

    /// Writes everything that supervisor, monitor and init read.
    fn write_configs(&self, spec: &ContainerSpec) -> Result<(), StartError> {
        let run_dir = spec.run_dir.as_path();
        let cgroups = &self.inner.cgroups;
        check_sources(spec)?;
        let in_run_dir = |source| StartError::RunDir { path: run_dir.to_owned(), source };
        let grants = profile::grant(&spec.profiles)?;
        // Recorded before anything else can fail: the loop device must be found again.
        let mut supervisor = bundle::load(run_dir).map_err(in_run_dir)?;
        supervisor.host_network = spec.netns.is_none();
        supervisor.loop_device = grants.loop_device;
        bundle::save(run_dir, &supervisor).map_err(in_run_dir)?;
        let rules = oci::device_rules(spec, &grants);
        supervisor.cgroup_writes = cgroups.limits(&supervisor.cgroup, &spec.limits, &rules);
        supervisor.device_program = cgroups.device_program(&supervisor.cgroup, rules);
        supervisor.oom_control = cgroups.oom_control(&supervisor.cgroup);
        supervisor.hard_limits = spec.init.rlimits.iter().map(|(name, _, hard)| (name.clone(), *hard)).collect();
        let host = oci::HostFacts {
            upper_dir: spec.upper_dir.clone().or_else(|| oci::upper_dir(&spec.rootfs)),
            cgroup_mounts: cgroups.container_mounts(&supervisor.cgroup),
            capabilities: crate::sys::bounding_set(),
            mqueue: oci::has_file_system("mqueue"),
            apparmor: oci::apparmor_profile_loaded(),
            init_binary: self.inner.config.init_binary.clone(),
        };
        supervisor.user_namespace = spec.user_namespace.as_ref().map(|namespace| UserNamespaceConfig {
            path: namespace.path(),
            rootfs: spec.rootfs.clone(),
            upper_dir: host.upper_dir.clone(),
        });
        let config = oci::config(spec, &grants, &supervisor.cgroup, &host)?;
        supervisor.build_namespace =
            self.inner.empty_namespace.as_ref().and_then(|empty| empty.for_container(spec, &config));
        supervisor.filter = oci::filter(spec, &grants, &host)?.map(|policy| policy.program());
        bundle::save(run_dir, &supervisor).map_err(in_run_dir)?;
        let monitor = MonitorConfig {
            job_id: spec.job_id.to_string(),
            tty: spec.init.tty,
            disable_log: spec.disable_log,
            oom_file: cgroups.oom_file(&supervisor.cgroup).map_or_else(String::new, |path| path.display().to_string()),
            cgroup_procs: cgroups
                .procs_files(&supervisor.cgroup)
                .iter()
                .map(|path| path.display().to_string())
                .collect(),
            spool_limit_bytes: spec.spool_limit_bytes,
            client_absence: spec.client_absence,
        };
        write_json(&run_dir.join(bundle::OCI_CONFIG), &config).map_err(in_run_dir)?;
        write_json(&run_dir.join(bundle::INIT_CONFIG), &spec.init).map_err(in_run_dir)?;
        write_json(&run_dir.join(files::MONITOR_CONFIG), &monitor).map_err(in_run_dir)
    }
}

impl Supervisor {
    /// Builds the container and returns when its init process waits to be resumed. The specification names the run
    /// directory, job and partition of this supervisor. On error nothing of it is left but the run directory itself.
    pub async fn start(self, spec: ContainerSpec) -> Result<Container, StartError> {
        let runtime = self.runtime.clone();
        let run_dir = self.run_dir.clone();
        let started = self.try_start(spec).await;
        if started.is_err() {
            runtime.destroy(&run_dir).await;
        }
        started
    }

    async fn try_start(self, spec: ContainerSpec) -> Result<Container, StartError> {
        let runtime = self.runtime.clone();
        let run_dir = self.run_dir.clone();
        // The supervisor opens the namespace through this process, so the descriptor must outlive the spec.
        let _user_namespace = spec.user_namespace.clone();
        blocking(move || runtime.write_configs(&spec)).await.map_err(task_failed)??;
        match self.build().await? {
            Outcome::Started(_) => {}
            Outcome::Failed(reason) => return Err(StartError::Create(reason)),
        }
        let container = Container::connect(&run_dir).await.map_err(StartError::Connect)?;
        wait_for_init(&container).await?;
        Ok(container)
    }

    /// Signals the process to build the container, and waits for the outcome.
    async fn build(self) -> Result<Outcome, StartError> {
        let Self { runtime: _, run_dir, mut process, mut start_signal } = self;
        let _ = start_signal.write_all(b"\n").await; // if it has exited, its outcome or log gives the reason
        let mut output = Vec::new();
        let reading = async {
            match process.stdout.take() {
                Some(stdout) => stdout.take(MAX_OUTCOME_LEN).read_to_end(&mut output).await,
                None => Ok(0),
            }
        };
        match tokio::time::timeout(SUPERVISOR_TIMEOUT, reading).await {
            Ok(Ok(_)) => {}
            Ok(Err(err)) => return Err(StartError::Create(format!("read the supervisor's outcome: {err}"))),
            Err(_) => {
                let _ = process.start_kill();
                return Err(StartError::Timeout);
            }
        }
        // Dropped without waiting: tokio reaps the monitor when it ends, as long as this daemon is its parent.
        drop(process);
        serde_json::from_slice(&output).or_else(|_| Ok(Outcome::Failed(last_log_line(&run_dir))))
    }
}

fn task_failed(err: io::Error) -> StartError {
    StartError::Create(err.to_string())
}

/// Explains, from its log, why a supervisor exited without an outcome.
fn last_log_line(run_dir: &Path) -> String {
    let log = std::fs::read_to_string(run_dir.join(bundle::SUPERVISOR_LOG)).unwrap_or_default();
    match log.lines().rev().find(|line| !line.trim().is_empty()) {
        Some(line) => format!("the supervisor failed: {}", line.trim()),
        None => "the supervisor was killed, perhaps because the host has too little memory".into(),
    }
}

async fn wait_for_init(container: &Container) -> Result<(), StartError> {
    let mut states = container.state();
    let mut exit = container.exit();
    // A fresh connection's state is already the one that init reported, or `Initial` before it did: both are good, as
    // requests wait in the socket. Only a failure must be seen here.
    let failed = async {
        match exit.wait_for(Option::is_some).await {
            Ok(record) => match record.as_ref().map(|record| record.state.clone()) {
                Some(InitState::Failed { error }) => StartError::Init(error),
                other => StartError::Create(format!("the container ended at once: {other:?}")),
            },
            Err(_) => StartError::Connect(io::ErrorKind::ConnectionReset.into()),
        }
    };
    tokio::select! {
        biased;
        state = states.wait_for(|state| *state == InitState::Initial || *state == InitState::Running) => {
            state.map(drop).map_err(|_| StartError::Connect(io::ErrorKind::ConnectionReset.into()))
        }
        err = failed => Err(err),
        () = tokio::time::sleep(INIT_TIMEOUT) => Err(StartError::Connect(io::ErrorKind::TimedOut.into())),
    }
}

fn check_sources(spec: &ContainerSpec) -> Result<(), StartError> {
    let root = std::fs::metadata(&spec.rootfs)
        .and_then(|metadata| if metadata.is_dir() { Ok(()) } else { Err(io::ErrorKind::NotADirectory.into()) });
    root.map_err(|source| StartError::Root { path: spec.rootfs.clone(), source })?;
    let binds = spec.mounts.iter().filter(|mount| mount.device.is_empty());
    let binds = binds.map(|mount| (Path::new(&mount.target), Path::new(&mount.location)));
    let volumes = spec.volumes.iter().map(|volume| (volume.source.as_path(), volume.target.as_path()));
    for (source_path, target) in binds.chain(volumes) {
        std::fs::metadata(source_path).map_err(|source| StartError::MountSource {
            source_path: source_path.to_owned(),
            target: target.to_owned(),
            source,
        })?;
    }
    Ok(())
}

fn write_json(path: &Path, value: &impl serde::Serialize) -> io::Result<()> {
    bundle::write_private(path, &serde_json::to_vec(value)?)
}
