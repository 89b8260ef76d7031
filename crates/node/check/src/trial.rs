//! Runs a small job the way the daemon would: from a layer, with scratch space and a volume on the host's storage.
//!
//! The trial has a directory, a dataset and control groups of its own, so a daemon may run at the same time.

mod layer;
mod storage;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use flynn_container::{ContainerSpec, Limits, Mount, Runtime, RuntimeConfig, UserNamespace};
use flynn_types::host::VolumeInfo;
use flynn_types::id::JobId;
use flynn_types::init::{InitConfig, InitState};
use flynn_volume::{DEFAULT_PROVIDER, FileSource, IdMapping, RootfsOptions, VolumeConfig, VolumeManager};

use crate::{Finding, Severity};
use storage::TemporaryStorage;

const TRIAL_TIMEOUT: Duration = Duration::from_secs(120);
const PARTITION: &str = "user";
/// The default of jobs. The size decides on the block size of the file system.
const SCRATCH_BYTES: u64 = 100 << 20;

/// The daemon's settings that matter for a job.
pub struct Trial {
    pub volumes: VolumeConfig,
    pub runtime: RuntimeConfig,
    pub uses_user_namespace: bool,
}

impl Trial {
    /// Returns a finding unless the job ran.
    pub async fn run(self) -> Option<Finding> {
        let (problem, remedy) = if !rustix::process::geteuid().is_root() {
            ("only root can try whether jobs run".to_owned(), "sudo flynn-host check")
        } else if !self.runtime.init_binary.is_file() {
            (format!("no job can run without {}", self.runtime.init_binary.display()), "run install-flynn")
        } else {
            let err = self.run_and_clean_up().await.err()?;
            (
                format!("a test job does not run: {err:#}"),
                "fix the other errors first; `dmesg` may show the kernel's reason",
            )
        };
        Some(Finding { severity: Severity::Error, problem, remedy: remedy.to_owned() })
    }

    async fn run_and_clean_up(&self) -> anyhow::Result<()> {
        let storage = TemporaryStorage::create(&self.volumes).context("prepare its storage")?;
        let volumes = storage.open().await?;
        let cgroup_root = format!("{}-{}", self.runtime.cgroup_root, storage.name());
        let runtime = Runtime::new(RuntimeConfig { cgroup_root, ..self.runtime.clone() })?;
        let id: JobId = "check-1".parse()?;

        let job = async {
            runtime.ensure_partitions(&[(PARTITION.to_owned(), 1024)])?;
            run_container(&runtime, self.prepare(&id, storage.dir(), &volumes).await?).await
        };
        let result = tokio::time::timeout(TRIAL_TIMEOUT, job).await;

        runtime.destroy(&run_dir(storage.dir(), &id)).await;
        let removed = runtime.remove_partitions();
        let released = volumes.release_rootfs(&id).await;
        let unmounted = volumes.unmount_idle().await;
        volumes.close().await;

        result.context("it hangs")??;
        removed?;
        released?;
        Ok(unmounted?)
    }

    /// Mounts the job's file systems, and describes its container.
    async fn prepare(&self, id: &JobId, dir: &Path, volumes: &VolumeManager) -> anyhow::Result<ContainerSpec> {
        let layers = [volumes.layer(&layer::write_to(dir)?, Arc::new(FileSource)).await?];
        let volume = volumes.create(VolumeInfo::default(), DEFAULT_PROVIDER).await?;
        let volume_path = volumes.mount_path(&volume.id)?;

        // Like the daemon, the trial does without a user namespace where the kernel cannot provide one.
        let user_namespace = if self.uses_user_namespace { UserNamespace::create().ok() } else { None };
        let mapping = user_namespace
            .as_ref()
            .map(|namespace| IdMapping { user_namespace: namespace.fd(), volumes: vec![volume_path.clone()] });
        let options = RootfsOptions { mapping, ..RootfsOptions::default() };
        let root = volumes.rootfs_with(id, &layers, SCRATCH_BYTES, dir.join("root"), options).await?;
        let source = root.mapped_volumes.iter().flatten().next().cloned().unwrap_or(volume_path);

        let args = ["/.containerinit", "copy", layer::FILE, "/scratch.txt", "/data/volume.txt"];
        Ok(ContainerSpec {
            job_id: id.clone(),
            run_dir: run_dir(dir, id),
            rootfs: root.path,
            hostname: String::new(),
            netns: None,
            upper_dir: Some(root.upper),
            host_pid: false,
            user_namespace: root.mapped_volumes.and(user_namespace),
            partition: PARTITION.to_owned(),
            limits: Limits { memory_bytes: 128 << 20, cpu_shares: Some(1024), processes: 100 },
            mounts: Vec::new(),
            volumes: vec![Mount { source, target: "/data".into(), writeable: true }],
            resolv_conf: None,
            capabilities: None,
            allowed_devices: None,
            created_devices: None,
            writeable_cgroups: false,
            system: false,
            builder: false,
            profiles: Vec::new(),
            init: InitConfig { args: args.map(str::to_owned).into(), host_network: true, ..InitConfig::default() },
            disable_log: false,
            spool_limit_bytes: 1 << 20,
            client_absence: None,
        })
    }
}

fn run_dir(dir: &Path, id: &JobId) -> PathBuf {
    dir.join(id.as_str())
}

async fn run_container(runtime: &Runtime, spec: ContainerSpec) -> anyhow::Result<()> {
    let container = runtime.start(spec).await?;
    container.resume().await?;

    let exit = container.exit().wait_for(Option::is_some).await.ok().and_then(|exit| exit.clone());
    let state = exit.context("its monitor has ended")?.state;
    ensure!(
        state == InitState::Exited { status: 0 },
        "it cannot copy a file to its scratch space and its volume ({state:?})"
    );
    Ok(())
}
