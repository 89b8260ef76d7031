//! Released items of `flynn_types::host`.

use crate::has_type;
use flynn_types::host::metadata::{APP, APP_NAME, FORMATION, RELEASE, SYSTEM_APP, TYPE};
use flynn_types::host::{
    ActiveJob, AttachRequest, Command, ContainerConfig, DEFAULT_PARTITION, Device, DiscoverdConfig, DrainRequest,
    HealthCheck, HostStats, HostStatus, Job, JobEvent, JobEventKind, JobStats, JobStatus, JobsStats,
    LogAggregatorConfig, META_SYSTEM_IMAGE, Mount, Mountspec, NetworkConfig, Port, ProviderSpec, PullCoordinate,
    ResourceCheck, SNAPSHOT_STREAM_MIME, Service, SinkCursor, SinkInfo, SinkKind, SnapshotHave, SyslogConfig,
    TERM_HEADER, VolumeBinding, VolumeEvent, VolumeEventKind, VolumeInfo, VolumeType, Webhook, WebhookEvent,
    WebhookJob,
};
use flynn_types::id::JobId;
use flynn_types::resource::Resources;
use flynn_types::time::GoTime;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::Hash;
use std::time::Duration;

fields!(ContainerConfig:
    args: Vec<String>, tty: bool, stdin: bool, data: bool, env: BTreeMap<String, String>, mounts: Vec<Mount>,
    volumes: Vec<VolumeBinding>, ports: Vec<Port>, working_dir: String, uid: Option<u32>, gid: Option<u32>,
    host_network: bool, host_pid_namespace: bool, disable_log: bool, linux_capabilities: Option<Vec<String>>,
    allowed_devices: Option<Vec<Device>>, auto_created_devices: Option<Vec<Device>>, writeable_cgroups: bool,
    stop_timeout: Option<Duration>, client_absence: Option<Duration>
);
fn container_config_merged(this: ContainerConfig, other: &ContainerConfig) -> ContainerConfig {
    ContainerConfig::merged(this, other)
}
implements!(ContainerConfig: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(Mount:
    location: String, target: String, writeable: bool, device: String, data: String, flags: i64
);
implements!(Mount: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(VolumeBinding:
    target: String, volume: String, writeable: bool, delete_on_stop: bool
);
implements!(VolumeBinding: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(Port:
    port: u16, proto: String, service: Option<Service>
);
implements!(Port: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(Service:
    name: String, create: bool, check: Option<HealthCheck>
);
implements!(Service: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(HealthCheck:
    kind: String, interval: Option<Duration>, threshold: u32, kill_down: bool, start_timeout: Option<Duration>,
    path: String, host: String, body_match: String, status: u16
);
const _: Duration = HealthCheck::DEFAULT_INTERVAL;
const _: u32 = HealthCheck::DEFAULT_THRESHOLD;
const _: Duration = HealthCheck::DEFAULT_START_TIMEOUT;
const _: u16 = HealthCheck::DEFAULT_STATUS;
implements!(HealthCheck: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(Device:
    kind: u32, path: String, major: i64, minor: i64, permissions: String, file_mode: u32, uid: u32, gid: u32,
    allow: bool
);
implements!(Device: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fn job_event_kind_variants(this: JobEventKind) {
    match this {
        JobEventKind::Create
        | JobEventKind::Start
        | JobEventKind::Stop
        | JobEventKind::Error
        | JobEventKind::Cleanup => {}
    }
}
implements!(JobEventKind: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + Hash + Serialize + DeserializeOwned);

fields!(JobEvent:
    event: JobEventKind, job_id: String, job: ActiveJob
);
implements!(JobEvent: Send + Sync + Clone + Debug + PartialEq + Serialize + DeserializeOwned);

const _: &str = APP;

const _: &str = APP_NAME;

const _: &str = RELEASE;

const _: &str = TYPE;

const _: &str = FORMATION;

const _: &str = SYSTEM_APP;

const _: &str = TERM_HEADER;

const _: &str = DEFAULT_PARTITION;

fields!(Job:
    id: String, mountspecs: Vec<Mountspec>, metadata: BTreeMap<String, String>, resources: Resources, partition: String,
    config: ContainerConfig, resurrect: bool, profiles: Vec<String>
);
fn job_meta(this: &Job, key: &str) {
    let _: &str = Job::meta(this, key);
}
fn job_partition(this: &Job) {
    let _: &str = Job::partition(this);
}
fn job_is_system(this: &Job) -> bool {
    Job::is_system(this)
}
implements!(Job: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(Mountspec:
    kind: String, id: String, url: String, size: i64, hashes: BTreeMap<String, String>, meta: BTreeMap<String, String>
);
const _: &str = Mountspec::SQUASHFS;
implements!(Mountspec: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fn job_status_variants(this: JobStatus) {
    match this {
        JobStatus::Starting | JobStatus::Running | JobStatus::Done | JobStatus::Crashed | JobStatus::Failed => {}
    }
}
fn job_status_is_active(this: JobStatus) -> bool {
    JobStatus::is_active(this)
}
fn job_status_as_str(this: JobStatus) -> &'static str {
    JobStatus::as_str(this)
}
implements!(u8: From<JobStatus>);
implements!(JobStatus: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + PartialOrd + Ord + Hash + Serialize + DeserializeOwned + TryFrom<u8>);

fields!(ActiveJob:
    job: Job, host_id: String, internal_ip: String, pid: Option<i32>, force_stop: bool, status: JobStatus,
    created_at: GoTime, started_at: GoTime, ended_at: GoTime, exit_status: Option<i32>, error: Option<String>,
    waiting_for: Option<String>
);
fn active_job_id(this: &ActiveJob) -> Option<JobId> {
    ActiveJob::id(this)
}
fn active_job_again(this: &ActiveJob, id: &JobId) -> Job {
    ActiveJob::again(this, id)
}
implements!(ActiveJob: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(SinkInfo:
    id: String, kind: SinkKind, cursor: Option<SinkCursor>, config: Option<Box<RawValue>>, host_managed: bool
);
implements!(SinkInfo: Send + Sync + Clone + Debug + Default + Serialize + DeserializeOwned);

fn sink_kind_variants(this: SinkKind) {
    match this {
        SinkKind::Other(first) => has_type::<String>(first),
        SinkKind::Syslog | SinkKind::LogAggregator | SinkKind::Unset => {}
    }
}
fn sink_kind_as_str(this: &SinkKind) {
    let _: &str = SinkKind::as_str(this);
}
implements!(String: From<SinkKind>);
implements!(SinkKind: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned + From<String>);

fields!(SinkCursor:
    time: GoTime, seq: u64
);
implements!(SinkCursor: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + PartialOrd + Ord + Serialize + DeserializeOwned);

fields!(SyslogConfig:
    url: String, template: String, use_ids: bool, insecure: bool, structured_data: bool, format: String
);
implements!(SyslogConfig: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(LogAggregatorConfig:
    addr: String
);
implements!(LogAggregatorConfig: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(JobStats:
    job_id: String, timestamp: GoTime, cpu_usage_nanoseconds: u64, cpu_usage_percent: Option<f64>,
    cpu_throttled_periods: u64, cpu_throttled_time_ns: u64, memory_usage_bytes: u64, memory_limit_bytes: u64,
    memory_max_usage_bytes: u64, memory_cache_bytes: u64, memory_rss_bytes: u64, network_rx_bytes: u64,
    network_tx_bytes: u64, network_rx_packets: u64, network_tx_packets: u64, io_read_bytes: u64, io_write_bytes: u64,
    pids_current: u64, pids_limit: u64
);
implements!(JobStats: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(JobsStats:
    host_id: String, timestamp: GoTime, jobs: Vec<JobStats>
);
implements!(JobsStats: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(HostStats:
    host_id: String, timestamp: GoTime, cpu_usage_percent: f64, cpu_count: u32, memory_total_bytes: u64,
    memory_used_bytes: u64, memory_available_bytes: u64, memory_free_bytes: u64, memory_cached_bytes: u64,
    memory_buffers_bytes: u64, disk_total_bytes: u64, disk_used_bytes: u64, disk_free_bytes: u64,
    zpool_total_bytes: Option<u64>, zpool_used_bytes: Option<u64>, zpool_free_bytes: Option<u64>, network_rx_bytes: u64,
    network_tx_bytes: u64, network_rx_packets: u64, network_tx_packets: u64, load_avg_1: f64, load_avg_5: f64,
    load_avg_15: f64, uptime_seconds: u64, running_jobs_count: u32, total_jobs_count: u32
);
implements!(HostStats: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(HostStatus:
    id: String, tags: BTreeMap<String, String>, pid: u32, url: String, discoverd: Option<DiscoverdConfig>,
    network: Option<NetworkConfig>, version: String, flags: Option<Vec<String>>, draining: bool, jobs_active: u32,
    cgroup_version: u8, started_at: Option<GoTime>
);
implements!(HostStatus: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(DiscoverdConfig:
    job_id: String, url: String, dns: String
);
implements!(DiscoverdConfig: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(NetworkConfig:
    job_id: String, subnet: String, mtu: u32, resolvers: Option<Vec<String>>
);
implements!(NetworkConfig: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(ResourceCheck:
    ports: Vec<Port>
);
implements!(ResourceCheck: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(Command:
    path: String, args: Vec<String>, pid: u32, shutdown_delay: Option<Duration>
);
implements!(Command: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(DrainRequest:
    reason: String
);
implements!(DrainRequest: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(AttachRequest:
    job_id: String, flags: u8, height: u16, width: u16
);
implements!(AttachRequest: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fn volume_type_variants(this: VolumeType) {
    match this {
        VolumeType::Data | VolumeType::Squashfs | VolumeType::Ext2 => {}
    }
}
fn volume_type_as_str(this: VolumeType) -> &'static str {
    VolumeType::as_str(this)
}
implements!(VolumeType: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + PartialOrd + Ord + Hash + Serialize + DeserializeOwned);

fields!(VolumeInfo:
    id: String, kind: VolumeType, meta: BTreeMap<String, String>, created_at: GoTime
);
implements!(VolumeInfo: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

const _: &str = META_SYSTEM_IMAGE;

fn volume_event_kind_variants(this: VolumeEventKind) {
    match this {
        VolumeEventKind::Create | VolumeEventKind::Destroy => {}
    }
}
implements!(VolumeEventKind: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(VolumeEvent:
    kind: VolumeEventKind, volume: VolumeInfo
);
implements!(VolumeEvent: Send + Sync + Clone + Debug + PartialEq + Serialize + DeserializeOwned);

fields!(ProviderSpec:
    id: String, kind: String, config: Option<Value>
);
implements!(ProviderSpec: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(PullCoordinate:
    host_id: String, snapshot_id: String
);
implements!(PullCoordinate: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(SnapshotHave:
    snap_id: String
);
implements!(SnapshotHave: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

const _: &str = SNAPSHOT_STREAM_MIME;

fields!(Webhook:
    id: String, url: String, headers: BTreeMap<String, String>, created_at: GoTime
);
implements!(Webhook: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(WebhookEvent:
    event_id: String, timestamp: GoTime, host_id: String, code: String, description: String, severity: String,
    job_id: String, app_id: String, process_type: String, release_id: String, metadata: BTreeMap<String, String>,
    job: Option<WebhookJob>
);
implements!(WebhookEvent: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(WebhookJob:
    id: String, host_id: String, internal_ip: String, status: JobStatus, created_at: GoTime, started_at: GoTime,
    ended_at: GoTime, exit_status: Option<i32>, error: Option<String>
);
implements!(WebhookJob: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);
