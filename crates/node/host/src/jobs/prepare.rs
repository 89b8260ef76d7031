//! Validates a job and adds ports, environment and limits. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_catalogue::pooler;
use flynn_identity::{Caller, Right};
use flynn_job_options::JobOptions;
use flynn_types::engine::InstanceName;
use flynn_types::host::{ContainerConfig, DEFAULT_CAPABILITIES, Job};
use flynn_types::id::JobId;
use flynn_types::project::NAMED_VOLUMES;
use flynn_types::resource::ResourceType;

/// First port of jobs that leave the choice to the host.
const FIRST_PORT: u16 = 5000;

/// Why a job cannot run as asked; the text ends up in the job's `error`.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidJob {
    #[error("unknown port proto {0:?}")]
    Proto(String),
    #[error("host: no command given: the job's args are empty")]
    NoCommand,
    #[error("host: invalid empty mount target")]
    EmptyMountTarget,
    #[error("host: invalid job partition {0:?}")]
    Partition(String),
    #[error("unknown job profile: {0}")]
    Profile(String),
}

/// The host's values for each job's environment.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostEnvironment {
    pub(crate) external_ip: String,
    pub(crate) listen_ip: String,
    /// Empty while discovery is not configured.
    pub(crate) discoverd_url: String,
    /// The database instances that have a pooler on each host.
    pub(crate) pooled_instances: Vec<InstanceName>,
}

/// Default limit of a job's processes and threads. Some kernels have only 32,768 PIDs, so one job could otherwise
/// starve all others.
const DEFAULT_MAX_PROCESSES: u64 = 8192;

/// Runs the checks that need only the job and the partition names.
pub(crate) fn check(job: &Job, partitions: &[String]) -> Result<(), InvalidJob> {
    if !partitions.iter().any(|name| name == job.partition()) {
        return Err(InvalidJob::Partition(job.partition().to_owned()));
    }
    if job.config.args.is_empty() {
        return Err(InvalidJob::NoCommand);
    }
    if job.config.mounts.iter().any(|mount| mount.target.is_empty()) {
        return Err(InvalidJob::EmptyMountTarget);
    }
    if let Some(profile) = job.profiles.iter().find(|p| !matches!(p.as_str(), "zfs" | "kvm" | "loop")) {
        return Err(InvalidJob::Profile(profile.clone()));
    }
    match job.config.ports.iter().find(|port| !matches!(port.proto.as_str(), "tcp" | "udp")) {
        Some(port) => Err(InvalidJob::Proto(port.proto.clone())),
        None => Ok(()),
    }
}

/// Whether the job asks for nothing that only the host's root can use.
pub(crate) fn suits_user_namespace(job: &Job) -> bool {
    let config = &job.config;
    let is_default = |capability: &String| DEFAULT_CAPABILITIES.contains(&capability.as_str());
    let has_devices = config.allowed_devices.iter().chain(&config.auto_created_devices).flatten().any(|it| it.allow);
    let uses_host = config.host_network || config.host_pid_namespace || config.writeable_cgroups || has_devices;
    !(job.is_system() || uses_host)
        && job.profiles.is_empty()
        && config.mounts.iter().all(|mount| mount.device == "tmpfs")
        && config.linux_capabilities.iter().flatten().all(is_default)
}

/// Assigns port numbers and adds `PORT…` and, for jobs with an address of their own, `EXTERNAL_IP` to the job's
/// environment, where the API shows them.
pub(crate) fn assign_ports(config: &mut ContainerConfig, container_ip: Option<&str>) {
    let is_like_docker = JobOptions::of(&config.env).is_ok_and(|options| options.like_docker);
    for (index, port) in config.ports.iter_mut().enumerate() {
        if port.port == 0 {
            port.port = FIRST_PORT.saturating_add(u16::try_from(index).unwrap_or(u16::MAX));
        }
        if is_like_docker {
            continue;
        }
        let number = port.port.to_string();
        if index == 0 {
            config.env.insert("PORT".into(), number.clone());
        }
        config.env.insert(format!("PORT_{index}"), number);
    }
    if let Some(ip) = container_ip {
        config.env.insert("EXTERNAL_IP".into(), ip.to_owned());
    }
}

/// The environment that the job's process gets.
pub(crate) fn environment(id: &JobId, config: &ContainerConfig, host: &HostEnvironment) -> BTreeMap<String, String> {
    let mut env: BTreeMap<String, String> = [
        ("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"),
        ("TERM", "xterm"),
        ("HOSTNAME", id.hostname()),
        // Without it, Ruby, Java and others read files as ASCII.
        ("LANG", "C.UTF-8"),
        ("EXTERNAL_IP", &host.external_ip),
        ("LISTEN_IP", &host.listen_ip),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .into();
    if !host.discoverd_url.is_empty() {
        env.insert("DISCOVERD".into(), host.discoverd_url.clone());
    }

    // flynn-init finds the user's home in the image. Earlier releases used `/`, so a volume such as `/.config` may hold its files.
    let options = JobOptions::of(&config.env).unwrap_or_default();
    let mut mounted = config.volumes.iter().map(|volume| &volume.target).chain(options.volumes.keys());
    if !options.like_docker && mounted.any(|path| path.starts_with("/.") && !path.starts_with(NAMED_VOLUMES)) {
        env.insert("HOME".into(), "/".into());
    }

    // The job's own `HOSTNAME` wins too, because Next.js listens at the address in that variable.
    env.extend(config.env.iter().map(|(key, value)| (key.clone(), value.clone())));
    env.insert("container".into(), String::new());
    use_local_poolers(&mut env, &host.pooled_instances);
    env
}

/// Points the URLs of connection pools to this host's poolers.
///
/// Stored releases and resources keep the primary's address, which works in every version, and by which the controller
/// recognises the copies of a resource's variables.
fn use_local_poolers(env: &mut BTreeMap<String, String>, instances: &[InstanceName]) {
    for instance in instances {
        let Some(port) = instance.engine.pool_port else { continue };
        let central = format!("{}:{port}/", instance.host());
        for value in env.values_mut().filter(|value| value.contains(&central)) {
            *value = value.replace(&central, &format!("{}:{port}/", pooler::host_name(*instance)));
        }
    }
}

/// `max_fd` and `max_procs` as resource limits, where both request and limit are given.
pub(crate) fn rlimits(job: &Job) -> Vec<(String, u64, u64)> {
    let limit = |name: &str, kind| {
        let resource = job.resources.0.get(&kind)?;
        let soft = u64::try_from(resource.request?).ok()?;
        let hard = u64::try_from(resource.limit?).ok()?;
        Some((name.to_owned(), soft.min(hard), hard))
    };
    [("nofile", ResourceType::MaxFd), ("nproc", ResourceType::MaxProcs)]
        .into_iter()
        .filter_map(|(name, kind)| limit(name, kind))
        .collect()
}

/// Returns the time between the stop signal and SIGKILL, if the job asks for one.
pub(crate) fn stop_timeout(config: &ContainerConfig) -> Option<Duration> {
    config.stop_timeout.or_else(|| {
        let options = JobOptions::of(&config.env).ok()?;
        Some(Duration::from_secs(options.stop_seconds?).saturating_add(options.stop_delay()))
    })
}

/// Size of the job's writable layer in bytes.
pub(crate) fn scratch_bytes(job: &Job) -> u64 {
    let default = ResourceType::TempDisk.default_limit().unwrap_or(100 << 20);
    let limit = job.resources.limit(ResourceType::TempDisk).filter(|limit| *limit > 0).unwrap_or(default);
    limit.unsigned_abs()
}

/// Memory limit in bytes; the host limits also jobs that ask for none.
///
/// The platform's database gets a quarter of the host's memory unless an operator has chosen its limit. Releases store the
/// default as if it had been chosen, so only another value counts as a choice.
pub(crate) fn memory_bytes(job: &Job) -> i64 {
    let default = ResourceType::Memory.default_limit().unwrap_or(1 << 30);
    let limit = job.resources.limit(ResourceType::Memory).filter(|limit| *limit > 0).unwrap_or(default);
    if limit != default || !Caller::from(job.identity()).is_granted(Right::UseHostMemory) {
        return limit;
    }

    let machine = rustix::system::sysinfo();
    default.max((machine.totalram * u64::from(machine.mem_unit) / 4).cast_signed())
}

/// Returns the maximum number of processes and threads of a job.
pub(crate) fn processes(job: &Job) -> u64 {
    let limit = job.resources.limit(ResourceType::MaxProcs).and_then(|limit| u64::try_from(limit).ok());
    limit.filter(|limit| *limit > 0).unwrap_or(DEFAULT_MAX_PROCESSES)
}

/// CPU shares of a job that has a limit: 1024 for a whole core.
pub(crate) fn cpu_shares(job: &Job) -> Option<u64> {
    let milli = u64::try_from(job.resources.limit(ResourceType::Cpu)?).ok()?;
    Some((milli.saturating_mul(1024) / 1000).max(2))
}

#[cfg(test)]
mod tests {
    use super::*;
    use flynn_types::host::{Mount, Port};
    use flynn_types::resource::{Resource, Resources};

    fn job() -> Job {
        Job { config: ContainerConfig { args: vec!["sh".into()], ..ContainerConfig::default() }, ..Job::default() }
    }

    fn partitions() -> Vec<String> {
        vec!["user".into(), "system".into()]
    }

    #[test]
    fn invalid_jobs_get_specific_errors() {
        let port = |proto: &str| Port { proto: proto.into(), ..Port::default() };
        let with = |change: fn(&mut Job)| {
            let mut job = job();
            change(&mut job);
            check(&job, &partitions()).unwrap_err().to_string()
        };
        assert_eq!(with(|job| job.partition = "nonexistent".into()), "host: invalid job partition \"nonexistent\"");
        assert_eq!(with(|job| job.config.mounts.push(Mount::default())), "host: invalid empty mount target");
        assert_eq!(with(|job| job.profiles.push("gpu".into())), "unknown job profile: gpu");
        let mut job = job();
        job.config.ports = vec![port("tcp"), port("sctp")];
        assert_eq!(check(&job, &partitions()).unwrap_err().to_string(), "unknown port proto \"sctp\"");
    }

    #[test]
    fn ports_without_a_number_count_from_5000() {
        let mut config = ContainerConfig {
            ports: vec![Port::default(), Port { port: 80, ..Port::default() }],
            ..ContainerConfig::default()
        };
        assign_ports(&mut config, Some("100.100.3.2"));
        for (key, value) in [("PORT", "5000"), ("PORT_0", "5000"), ("PORT_1", "80"), ("EXTERNAL_IP", "100.100.3.2")] {
            assert_eq!(config.env[key], value, "{key}");
        }
    }

    #[test]
    fn the_jobs_environment_wins_over_the_hosts() {
        let mut config = ContainerConfig::default();
        for key in ["PATH", "DISCOVERD", "HOSTNAME"] {
            config.env.insert(key.into(), "mine".into());
        }
        let host = HostEnvironment {
            external_ip: "10.0.0.1".into(),
            listen_ip: String::new(),
            discoverd_url: "http://x".into(),
            pooled_instances: Vec::new(),
        };
        let env = environment(&"host1-abc".parse().unwrap(), &config, &host);
        for (key, value) in [
            ("PATH", "mine"),
            ("DISCOVERD", "mine"),
            ("HOSTNAME", "mine"),
            ("EXTERNAL_IP", "10.0.0.1"),
            ("LISTEN_IP", ""),
            ("container", ""),
            ("TERM", "xterm"),
            ("LANG", "C.UTF-8"),
        ] {
            assert_eq!(env[key], value, "{key}");
        }
    }

    #[test]
    fn an_app_with_a_volume_in_its_former_home_keeps_that_home() {
        let home_with = |target: &str| {
            let volume = flynn_types::host::VolumeBinding { target: target.to_owned(), ..Default::default() };
            let config = ContainerConfig { volumes: vec![volume], ..ContainerConfig::default() };
            environment(&"host1-abc".parse().unwrap(), &config, &HostEnvironment::default()).remove("HOME")
        };

        assert_eq!(home_with("/.config").as_deref(), Some("/"));
        assert_eq!([home_with("/data"), home_with(&format!("{NAMED_VOLUMES}data"))], [None, None]);
    }

    #[test]
    fn every_url_of_a_pool_leads_to_the_hosts_pooler_once_the_instance_has_poolers() {
        let instances = [InstanceName::parse("flynn-postgres-17").unwrap()];
        for (stored, in_job) in [
            ("leader.flynn-postgres-17.discoverd:6432", "flynn-postgres-17-pool.discoverd:6432"),
            ("leader.flynn-postgres-17.discoverd:5432", "leader.flynn-postgres-17.discoverd:5432"),
            ("leader.flynn-postgres-17-0a1b2c3d.discoverd:6432", "leader.flynn-postgres-17-0a1b2c3d.discoverd:6432"),
        ] {
            let url = |address| format!("postgresql+psycopg://user:password@{address}/shop?sslmode=require");
            let mut env = BTreeMap::from([("OWN_URL".to_owned(), url(stored))]);

            use_local_poolers(&mut env, &instances);

            assert_eq!(env["OWN_URL"], url(in_job));
        }
    }

    #[test]
    fn limits_come_from_the_jobs_resources_or_defaults() {
        let mut job = job();
        assert_eq!((scratch_bytes(&job), memory_bytes(&job), cpu_shares(&job)), (100 << 20, 1 << 30, None));
        job.resources = Resources::parse("cpu=500,memory=64M,temp_disk=1G").unwrap();
        job.resources.0.insert(ResourceType::MaxFd, Resource { request: Some(100), limit: Some(200) });
        assert_eq!((scratch_bytes(&job), memory_bytes(&job), cpu_shares(&job)), (1 << 30, 64 << 20, Some(512)));
        assert_eq!(rlimits(&job), [("nofile".to_owned(), 100, 200)]);
    }
}
