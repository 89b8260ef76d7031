//! Builds a job's container spec: prepares layers, root file system, volumes, network and init's configuration.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use flynn_container::{ContainerSpec, Limits};
use flynn_identity::{Caller, Right};
use flynn_job_options::{EMPTY_VOLUMES, JobOptions, NO_DEFAULT_ROUTE};
use flynn_logmux::JobLogInfo;
use flynn_network::{Access, Network};
use flynn_types::build::KEEPS_WORKSPACE;
use flynn_types::error::with_causes;
use flynn_types::host::{ActiveJob, Job, Mountspec, metadata};
use flynn_types::id::JobId;
use flynn_types::init::{self, InitConfig};
use flynn_types::network::ROUTER_GROUP;
use flynn_types::project::NAMED_VOLUMES;
use flynn_volume::{IdMapping, Rootfs, RootfsOptions};
use futures_util::future::try_join_all;
use tracing::info;

use super::runner::Runner;
use super::volume_owner::VolumeUser;
use super::{named_volumes, prepare};
use crate::rootfs;

/// Maximum size of one job's output that waits on disk while no daemon is running.
const SPOOL_LIMIT_BYTES: u64 = 256 << 20;
/// With none of these can a router leave its group, change the firewall, or read and forge the host's packets.
const ROUTER_CAPABILITIES: [&str; 3] = ["CAP_NET_BIND_SERVICE", "CAP_DAC_OVERRIDE", "CAP_KILL"];

/// Whether the job is a router for which no operator has chosen a user or capabilities.
fn is_confined_router(job: &Job) -> bool {
    let config = &job.config;
    let is_root = config.uid.unwrap_or_default() == 0 && config.gid.unwrap_or_default() == 0;
    Caller::of_job(job).is_granted(Right::ActAsRouter) && is_root && config.linux_capabilities.is_none()
}

impl Runner {
    /// Prepares everything that the container needs. Errors are shown to the user.
    pub(super) async fn prepare(
        &self,
        id: &JobId,
        job: &ActiveJob,
        network: Option<&Network>,
        address: Option<Ipv4Addr>,
    ) -> Result<ContainerSpec, String> {
        let run_dir = self.run_dir(id);
        let options = JobOptions::of(&job.job.config.env)?;
        let mut init = self.init_config(id, job, &options);
        let is_build = job.job.is_build();
        let access = match Caller::from(job.job.identity()) {
            _ if is_build => Access::Nothing,
            Caller::Component(grant) if !grant.has(Right::ControlHosts) => Access::Component,
            Caller::Component(_) | Caller::SystemApp | Caller::Host => Access::Platform,
            _ if job.job.config.env.contains_key(NO_DEFAULT_ROUTE) => Access::Confined,
            Caller::AppJob { .. } | Caller::Stranger => Access::Discovery,
        };
        let attached = async {
            let (Some(network), Some(address)) = (network, address) else { return Ok(None) };
            let path = run_dir.join(init::files::NETNS);
            let attachment = network.attach(id, address, access, &path).await.map_err(|err| with_causes(&err))?;
            Ok::<_, String>(Some((attachment, path)))
        };

        let (mut volumes, empty_volumes) = named_volumes::place(self.volume_mounts(id, job).await?, &options);
        if !empty_volumes.is_empty() {
            init.env.insert(EMPTY_VOLUMES.to_owned(), empty_volumes.join("\n"));
        }
        for point in named_volumes::inner_mount_points(&volumes, &empty_volumes, &options) {
            let target = point.target.display().to_string();
            let created = flynn_tasks::blocking(move || point.create()).await.flatten();
            created.map_err(|err| format!("create the folder {target} in its volume: {err}"))?;
        }

        let user_namespace = self.user_namespace.as_ref().filter(|_| prepare::suits_user_namespace(&job.job));
        let mapping = user_namespace.map(|namespace| IdMapping {
            user_namespace: namespace.fd(),
            volumes: volumes.iter().map(|volume| volume.source.clone()).collect(),
        });
        // Wait for both even if one fails: abandoned work could create resources after the cleanup has run.
        let (root, attached) = tokio::join!(self.root_file_system(id, job, mapping), attached);
        let root = root?;
        let attached = attached?;
        if user_namespace.is_some() && root.mapped_volumes.is_none() {
            info!("the job gets no user namespace, because the kernel cannot map the owners of its layers or volumes");
        }
        for (volume, mapped) in volumes.iter_mut().zip(root.mapped_volumes.iter().flatten()) {
            volume.source.clone_from(mapped);
        }

        let netns = attached.map(|(attachment, path)| {
            init.mac = attachment.mac.to_string();
            init.ip = format!("{}/{}", attachment.ip, attachment.prefix_len);
            init.gateway = attachment.gateway.to_string();
            path
        });
        let config = &job.job.config;

        let mut capabilities = config.linux_capabilities.clone();
        if is_confined_router(&job.job) {
            init.gid = ROUTER_GROUP;
            capabilities = Some(ROUTER_CAPABILITIES.map(str::to_owned).into());
        }

        Ok(ContainerSpec {
            job_id: id.clone(),
            run_dir,
            user_namespace: root.mapped_volumes.and(user_namespace.cloned()),
            rootfs: root.path,
            upper_dir: Some(root.upper),
            hostname: init.hostname.clone(),
            resolv_conf: netns.is_some().then(|| self.config.resolv_conf.clone()),
            netns,
            host_pid: config.host_pid_namespace,
            partition: job.job.partition().to_owned(),
            limits: Limits {
                memory_bytes: prepare::memory_bytes(&job.job),
                cpu_shares: prepare::cpu_shares(&job.job),
                processes: prepare::processes(&job.job),
            },
            mounts: config.mounts.iter().cloned().chain(named_volumes::tmpfs_mounts(&options)).collect(),
            volumes,
            capabilities,
            allowed_devices: config.allowed_devices.clone(),
            created_devices: config.auto_created_devices.clone(),
            writeable_cgroups: config.writeable_cgroups,
            system: job.job.is_system(),
            builder: is_build || job.job.meta(metadata::APP_NAME) == "builder",
            profiles: job.job.profiles.clone(),
            init,
            disable_log: config.disable_log,
            spool_limit_bytes: SPOOL_LIMIT_BYTES,
            client_absence: config.client_absence,
        })
    }

    async fn root_file_system(
        &self,
        id: &JobId,
        job: &ActiveJob,
        mapping: Option<IdMapping>,
    ) -> Result<Rootfs, String> {
        let layers = try_join_all(job.job.mountspecs.iter().map(|spec| self.layer(spec))).await?;
        let has_workspace = job.job.is_build() && job.job.meta(KEEPS_WORKSPACE) == "true";
        let workspace_of = has_workspace.then(|| job.job.meta(metadata::APP).to_owned());
        let mounted = self
            .volumes
            .rootfs_with(
                id,
                &layers,
                prepare::scratch_bytes(&job.job),
                self.mount_dir(id),
                RootfsOptions { mapping, workspace_of },
            )
            .await
            .map_err(|err| with_causes(&err))?;
        let overrides = self.config.bin_overrides.clone();
        let own_network = !job.job.config.host_network;
        // A build would put the file into its image.
        let authority = (!job.job.is_build()).then(|| crate::database_authority_file(&self.config.resolv_conf));
        flynn_tasks::blocking(move || {
            if own_network {
                rootfs::make_resolv_conf_mountable(&mounted.path)?;
            }
            if let Some(certificate) = authority.and_then(|path| std::fs::read(path).ok()) {
                rootfs::add_database_authority(&mounted.path, &certificate)?;
            }
            rootfs::override_binaries(&mounted.path, &overrides)?;
            Ok(mounted)
        })
        .await
        .map_err(|err| err.to_string())?
        .map_err(|err: io::Error| format!("prepare the job's root file system: {err}"))
    }

    async fn layer(&self, spec: &Mountspec) -> Result<flynn_volume::LayerGuard, String> {
        if spec.kind != Mountspec::SQUASHFS {
            return Err(format!("unknown mountspec type: {:?}", spec.kind));
        }
        self.volumes.layer(spec, Arc::clone(&self.layer_source)).await.map_err(|err| with_causes(&err))
    }

    async fn volume_mounts(&self, id: &JobId, job: &ActiveJob) -> Result<Vec<flynn_container::Mount>, String> {
        let mut mounts = Vec::new();
        for binding in &job.job.config.volumes {
            if self.volumes.get(&binding.volume).is_none() {
                return Err(format!("job {id} required volume {}, but that volume does not exist", binding.volume));
            }
            let source = self.volumes.mount_path(&binding.volume).map_err(|err| with_causes(&err))?;

            // The jobs that share a named volume may have different users, and must not take each other's files.
            let changes_owner = binding.writeable && !binding.target.starts_with(NAMED_VOLUMES);
            if let Some(user) = VolumeUser::of(&job.job).filter(|_| changes_owner) {
                let volume = source.clone();
                let given = flynn_tasks::blocking(move || user.take_over(&volume)).await.flatten();
                given.map_err(|err| format!("give volume {} to the job's user: {err}", binding.volume))?;
            }
            let target = binding.target.clone().into();
            mounts.push(flynn_container::Mount { source, target, writeable: binding.writeable });
        }
        Ok(mounts)
    }

    fn init_config(&self, id: &JobId, job: &ActiveJob, options: &JobOptions) -> InitConfig {
        let config = &job.job.config;
        let host_environment = self.host_environment();
        let mut env = prepare::environment(id, config, &host_environment);

        let hostname = if options.hostname.is_empty() { id.hostname() } else { &options.hostname };
        if options.like_docker {
            env.insert("HOSTNAME".to_owned(), config.env.get("HOSTNAME").map_or(hostname, String::as_str).to_owned());
        }

        let discoverd = env.get("DISCOVERD").filter(|urls| *urls != "none").map(String::as_str).unwrap_or_default();
        InitConfig {
            args: config.args.clone(),
            tty: config.tty,
            open_stdin: config.stdin,
            work_dir: config.working_dir.clone(),
            uid: config.uid.unwrap_or_default(),
            gid: config.gid.unwrap_or_default(),
            hostname: hostname.to_owned(),
            host_network: config.host_network,
            ports: config.ports.clone(),
            log_level: self.config.init_log_level.clone(),
            discoverd: discoverd.split(',').map(str::trim).filter(|url| !url.is_empty()).map(str::to_owned).collect(),
            external_ip: env.get("EXTERNAL_IP").cloned().unwrap_or_default(),
            rlimits: prepare::rlimits(&job.job),
            env,
            ..InitConfig::default()
        }
    }

    pub(super) fn log_info(&self, id: &JobId, job: &ActiveJob) -> JobLogInfo {
        JobLogInfo { job_id: id.clone(), job: job.job.clone(), run_dir: self.run_dir(id) }
    }
}
