//! Released items of `flynn_types::controller`.

use flynn_types::controller::app_meta::{CRITICAL, DEPLOY_BATCH_SIZE, MAX_INACTIVE_RELEASES, SYSTEM};
use flynn_types::controller::release_meta::{COMMIT, DOCKER, GIT};
use flynn_types::controller::volume_meta::{APP, DELETE_ON_STOP, PATH, RELEASE, TYPE};
use flynn_types::controller::{
    App, AppDeletion, AppDeletionEvent, AppGarbageCollection, AppGarbageCollectionEvent, AppRelease, BackupStatus,
    ClusterBackup, DEFAULT_DEPLOY_TIMEOUT, Deployment, DeploymentEvent, DeploymentStatus, DomainMigration,
    DomainMigrationEvent, Event, EventType, ExpandedFormation, Formation, InvalidAppName, Job, JobOf, JobState, NewJob,
    ProcessPort, ProcessType, Processes, Provider, Release, ReleaseDeletion, ReleaseDeletionEvent, Resource,
    ResourceReq, Scale, ScaleRequest, ScaleRequestState, Sink, Strategy, Tags, TlsCert, Volume, VolumeReq, VolumeState,
    check_app_name,
};
use flynn_types::host::{Device, Mount, Service, VolumeBinding, VolumeType};
use flynn_types::id::HostId;
use flynn_types::image::Artifact;
use flynn_types::resource::Resources;
use flynn_types::router::Route;
use flynn_types::time::GoTime;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use uuid::Uuid;

fn processes(this: Processes) -> BTreeMap<String, i64> {
    this
}

fn tags(this: Tags) -> BTreeMap<String, BTreeMap<String, String>> {
    this
}

const _: &str = SYSTEM;

const _: &str = CRITICAL;

const _: &str = MAX_INACTIVE_RELEASES;

const _: &str = DEPLOY_BATCH_SIZE;

const _: i32 = DEFAULT_DEPLOY_TIMEOUT;

fn strategy_variants(this: Strategy) {
    match this {
        Strategy::AllAtOnce
        | Strategy::OneByOne
        | Strategy::OneDownOneUp
        | Strategy::InBatches
        | Strategy::Sirenia
        | Strategy::DiscoverdMeta => {}
    }
}
const _: [Strategy; 6] = Strategy::ALL;
fn strategy_as_str(this: Strategy) -> &'static str {
    Strategy::as_str(this)
}
implements!(Strategy: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + PartialOrd + Ord + Hash + Serialize + DeserializeOwned);

fields!(App:
    id: String, name: String, meta: BTreeMap<String, String>, strategy: String, release_id: String, deploy_timeout: i32,
    created_at: Option<GoTime>, updated_at: Option<GoTime>
);
fn app_is_system(this: &App) -> bool {
    App::is_system(this)
}
fn app_is_critical(this: &App) -> bool {
    App::is_critical(this)
}
implements!(App: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fn invalid_app_name_variants(this: InvalidAppName) {
    match this {
        InvalidAppName::Pattern | InvalidAppName::Length => {}
    }
}
implements!(InvalidAppName: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + std::error::Error + Display);

fn call_check_app_name(name: &str) -> Result<(), InvalidAppName> {
    check_app_name(name)
}

fn deployment_status_variants(this: DeploymentStatus) {
    match this {
        DeploymentStatus::Pending
        | DeploymentStatus::Running
        | DeploymentStatus::Complete
        | DeploymentStatus::Failed => {}
    }
}
fn deployment_status_as_str(this: DeploymentStatus) -> &'static str {
    DeploymentStatus::as_str(this)
}
implements!(DeploymentStatus: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + Hash + Serialize + DeserializeOwned);

fields!(Deployment:
    id: String, app_id: String, old_release_id: String, new_release_id: String, strategy: String,
    status: Option<DeploymentStatus>, processes: Processes, tags: Tags, deploy_timeout: i32,
    deploy_batch_size: Option<i32>, created_at: Option<GoTime>, finished_at: Option<GoTime>
);
implements!(Deployment: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(DeploymentEvent:
    app_id: String, deployment_id: String, release_id: String, status: Option<DeploymentStatus>, job_type: String,
    job_state: Option<JobState>, error: String
);
implements!(DeploymentEvent: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fn event_type_variants(this: EventType) {
    match this {
        EventType::AcmeConfig
        | EventType::App
        | EventType::AppDeletion
        | EventType::AppRelease
        | EventType::AppGarbageCollection
        | EventType::Artifact
        | EventType::ClusterBackup
        | EventType::Deployment
        | EventType::DomainMigration
        | EventType::Job
        | EventType::Key
        | EventType::KeyDeletion
        | EventType::ManagedCertificate
        | EventType::Provider
        | EventType::Release
        | EventType::ReleaseDeletion
        | EventType::Resource
        | EventType::ResourceAppDeletion
        | EventType::ResourceDeletion
        | EventType::Route
        | EventType::RouteDeletion
        | EventType::Scale
        | EventType::ScaleRequest
        | EventType::ScaleRequestCancelation
        | EventType::Sink
        | EventType::SinkDeletion
        | EventType::Volume => {}
    }
}
const _: &[EventType] = EventType::ALL;
fn event_type_as_str(this: EventType) -> &'static str {
    EventType::as_str(this)
}
implements!(EventType: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + PartialOrd + Ord + Hash + Serialize + DeserializeOwned);

fields!(Event:
    id: i64, app_id: String, object_type: Option<EventType>, object_id: String, data: Option<Box<RawValue>>,
    created_at: Option<GoTime>
);
implements!(Event: Send + Sync + Clone + Debug + Default + Serialize + DeserializeOwned);

fields!(AppRelease:
    prev_release: Option<Release>, release: Option<Release>
);
implements!(AppRelease: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(Scale:
    prev_processes: Processes, processes: Processes, release_id: String
);
implements!(Scale: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(AppDeletion:
    app_id: String, deleted_routes: Option<Vec<Route>>, deleted_resources: Option<Vec<Resource>>,
    deleted_releases: Option<Vec<Release>>
);
implements!(AppDeletion: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(AppDeletionEvent:
    app_deletion: Option<AppDeletion>, error: String
);
implements!(AppDeletionEvent: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(ReleaseDeletion:
    app_id: String, release_id: String, remaining_apps: Option<Vec<String>>, deleted_files: Option<Vec<String>>
);
implements!(ReleaseDeletion: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(ReleaseDeletionEvent:
    release_deletion: Option<ReleaseDeletion>, error: String
);
implements!(ReleaseDeletionEvent: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(AppGarbageCollection:
    app_id: String, deleted_releases: Option<Vec<String>>
);
implements!(AppGarbageCollection: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(AppGarbageCollectionEvent:
    app_garbage_collection: Option<AppGarbageCollection>, error: String
);
implements!(AppGarbageCollectionEvent: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(DomainMigrationEvent:
    domain_migration: Option<DomainMigration>, error: String
);
implements!(DomainMigrationEvent: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(Formation:
    app_id: String, release_id: String, processes: Processes, tags: Tags, created_at: Option<GoTime>,
    updated_at: Option<GoTime>
);
implements!(Formation: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(ExpandedFormation:
    app: Option<App>, release: Option<Release>, artifacts: Vec<Artifact>, processes: Processes, tags: Tags,
    updated_at: GoTime, deleted: bool, pending_scale_request: Option<ScaleRequest>,
    deprecated_artifact: Option<Artifact>
);
implements!(ExpandedFormation: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fn scale_request_state_variants(this: ScaleRequestState) {
    match this {
        ScaleRequestState::Pending | ScaleRequestState::Cancelled | ScaleRequestState::Complete => {}
    }
}
fn scale_request_state_as_str(this: ScaleRequestState) -> &'static str {
    ScaleRequestState::as_str(this)
}
implements!(ScaleRequestState: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + Hash + Serialize + DeserializeOwned);

fields!(ScaleRequest:
    id: String, app_id: String, release_id: String, state: ScaleRequestState, old_processes: Processes,
    new_processes: Option<Processes>, old_tags: Tags, new_tags: Option<Tags>, created_at: Option<GoTime>,
    updated_at: Option<GoTime>
);
implements!(ScaleRequest: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fn job_of_fields<'a>(JobOf { app, release, artifacts, kind }: JobOf<'a>) {
    let _: &'a App = app;
    let _: &'a Release = release;
    let _: &'a [Artifact] = artifacts;
    let _: &'a str = kind;
}
fn job_of_at(
    this: &JobOf<'_>,
    host: &HostId,
    uuid: Uuid,
    volumes: Vec<VolumeBinding>,
) -> Option<flynn_types::host::Job> {
    JobOf::<'_>::at(this, host, uuid, volumes)
}

fn job_state_variants(this: JobState) {
    match this {
        JobState::Pending
        | JobState::Blocked
        | JobState::Starting
        | JobState::Up
        | JobState::Stopping
        | JobState::Down
        | JobState::Crashed
        | JobState::Failed => {}
    }
}
fn job_state_as_str(this: JobState) -> &'static str {
    JobState::as_str(this)
}
fn job_state_is_terminal(this: JobState) -> bool {
    JobState::is_terminal(this)
}
implements!(JobState: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + PartialOrd + Ord + Hash + Serialize + DeserializeOwned);

fields!(Job:
    id: String, uuid: String, host_id: String, app_id: String, release_id: String, kind: String,
    state: Option<JobState>, args: Vec<String>, volume_ids: Vec<String>, meta: BTreeMap<String, String>,
    exit_status: Option<i32>, host_error: Option<String>, run_at: Option<GoTime>, restarts: Option<i32>,
    created_at: Option<GoTime>, updated_at: Option<GoTime>
);
implements!(Job: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(NewJob:
    release_id: String, artifact_ids: Vec<String>, release_env: bool, args: Vec<String>, env: BTreeMap<String, String>,
    meta: BTreeMap<String, String>, tty: bool, columns: u16, lines: u16, disable_log: bool, resources: Resources,
    data: bool, volumes: Vec<VolumeReq>, partition: String, profiles: Vec<String>, mounts_from: String
);
implements!(NewJob: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fn backup_status_variants(this: BackupStatus) {
    match this {
        BackupStatus::Running | BackupStatus::Complete | BackupStatus::Error => {}
    }
}
implements!(BackupStatus: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + Hash + Serialize + DeserializeOwned);

fields!(ClusterBackup:
    id: String, status: BackupStatus, sha512: String, size: i64, error: String, created_at: Option<GoTime>,
    updated_at: Option<GoTime>, completed_at: Option<GoTime>
);
implements!(ClusterBackup: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(TlsCert:
    ca_cert: String, cert: String, pin: String, key: String
);
implements!(TlsCert: Send + Sync + Clone + Default + PartialEq + Eq + Serialize + DeserializeOwned + Debug);

fields!(DomainMigration:
    id: String, old_tls_cert: Option<TlsCert>, tls_cert: Option<TlsCert>, old_domain: String, domain: String,
    created_at: Option<GoTime>, finished_at: Option<GoTime>
);
implements!(DomainMigration: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

const _: &str = GIT;

const _: &str = COMMIT;

const _: &str = DOCKER;

fields!(Release:
    id: String, app_id: String, artifact_ids: Vec<String>, env: BTreeMap<String, String>,
    meta: BTreeMap<String, String>, processes: BTreeMap<String, ProcessType>, created_at: Option<GoTime>,
    artifact_id: String
);
implements!(Release: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(ProcessType:
    args: Vec<String>, env: BTreeMap<String, String>, ports: Vec<ProcessPort>, volumes: Vec<VolumeReq>, omni: bool,
    host_network: bool, host_pid_namespace: bool, service: String, resurrect: bool, resources: Resources,
    mounts: Vec<Mount>, profiles: Vec<String>, linux_capabilities: Vec<String>, allowed_devices: Vec<Device>,
    writeable_cgroups: bool, deprecated_cmd: Vec<String>, deprecated_entrypoint: Vec<String>, deprecated_data: bool
);
fn process_type_normalize(this: &mut ProcessType) {
    ProcessType::normalize(this)
}
implements!(ProcessType: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(ProcessPort:
    port: u16, proto: String, service: Option<Service>
);
implements!(ProcessPort: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(VolumeReq:
    path: String, delete_on_stop: bool
);
implements!(VolumeReq: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(Provider:
    id: String, url: String, name: String, created_at: Option<GoTime>, updated_at: Option<GoTime>
);
implements!(Provider: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(Resource:
    id: String, provider_id: String, external_id: String, env: BTreeMap<String, String>, apps: Vec<String>,
    created_at: Option<GoTime>
);
implements!(Resource: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(ResourceReq:
    apps: Vec<String>, config: Option<Value>
);
implements!(ResourceReq: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

const _: &str = APP;

const _: &str = RELEASE;

const _: &str = TYPE;

const _: &str = PATH;

const _: &str = DELETE_ON_STOP;

fn volume_state_variants(this: VolumeState) {
    match this {
        VolumeState::Pending | VolumeState::Created | VolumeState::Destroyed => {}
    }
}
fn volume_state_as_str(this: VolumeState) -> &'static str {
    VolumeState::as_str(this)
}
implements!(VolumeState: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + Hash + Serialize + DeserializeOwned);

fields!(Volume:
    path: String, delete_on_stop: bool, id: String, host_id: String, kind: VolumeType, state: VolumeState,
    app_id: String, release_id: String, job_id: Option<String>, job_type: String, meta: BTreeMap<String, String>,
    created_at: Option<GoTime>, updated_at: Option<GoTime>, decommissioned_at: Option<GoTime>
);
implements!(Volume: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(Sink:
    id: String, kind: String, host_managed: bool, config: Option<Box<RawValue>>, created_at: Option<GoTime>,
    updated_at: Option<GoTime>
);
implements!(Sink: Send + Sync + Clone + Debug + Default + Serialize + DeserializeOwned);
