//! Limits and rules for each request body.
//! The controller's test `openapi` fails if these fields differ from those of the wire types.

use flynn_core::validation::STRATEGIES;
use flynn_types::access::{Amounts, AppAccessChange, Invitation, Role, Token};
use flynn_types::acme::{AcmeAccount, AcmeConfig, AcmeLease, AcmeRecord, ManagedCertificate, WithExternalAccount};
use flynn_types::backup::{BackupSettings, LogReplay};
use flynn_types::controller::{
    App, DomainMigration, Formation, HistoryEntry, Job, NewJob, NewPendingChange, Provider, Release, Resource,
    ResourceReq, ScaleRequestEvent, Schedule, Sink, Volume, VolumeMount,
};
use flynn_types::database::DatabaseLimits;
use flynn_types::image::Artifact;
use flynn_types::maintenance::{NewPatch, NewRemoval, NewUpdate};
use flynn_types::notification::{NewChannel, NotificationSettings};
use flynn_types::operation::MoveTarget;
use flynn_types::overview::EnvFile;
use flynn_types::parts::NewDownload;
use flynn_types::preview::{NewPreview, PreviewApproval, PreviewSettings, StatusToken};
use flynn_types::promotion::NewPromotion;
use flynn_types::router::{Route, RoutePolicy};
use flynn_types::scaling::{Autoscale, QueueLength, Sleep};
use flynn_types::setup::{DnsZone, PlatformCertificates};
use flynn_types::source::{BuildProgress, HostKey, RepositorySettings, Source};
use flynn_types::team::NewLimit;

use super::schema::{Field, Kind};
use super::{RequestBody, Rule};

const NAME: Kind = Kind::NAME;
const LONG: Kind = Kind::LONG;
const TEXTS: Kind = Kind::TEXTS;
const TEXT_MAP: Kind = Kind::TEXT_MAP;
const NAMES: Kind = Kind::List(&NAME);
const BOOL: Kind = Kind::Bool;
const TIME: Kind = Kind::Time;
const I32: Kind = Kind::Number(i32::MIN as i64, i32::MAX as i64);
const I64: Kind = Kind::Number(i64::MIN, i64::MAX);
const COUNT: Kind = Kind::Number(0, i64::MAX);
const U32: Kind = Kind::Number(0, u32::MAX as i64);
const U16: Kind = Kind::Number(0, u16::MAX as i64);
/// For `varchar(255)` columns.
const SHORT: Kind = Kind::Text(255);
const URL: Kind = Kind::Text(2048);

const COUNTS: Kind = Kind::Map(&Kind::Number(i64::MIN, i64::MAX));
const TAGS: Kind = Kind::Map(&TEXT_MAP);
const RESOURCES: Kind = Kind::Map(&Kind::Object(&[("request", I64), ("limit", I64)]));

const HISTORY_ENTRY: Kind = Kind::Object(&[
    ("number", I32),
    ("release", NAME),
    ("description", LONG),
    ("status", LONG),
    ("author", NAME),
    ("created_at", TIME),
]);
const CHECK: Kind = Kind::Object(&[
    ("type", LONG),
    ("interval", COUNT),
    ("threshold", U32),
    ("kill_down", BOOL),
    ("start_timeout", COUNT),
    ("path", LONG),
    ("host", LONG),
    ("match", LONG),
    ("status", U16),
]);
const SERVICE: Kind = Kind::Object(&[("name", LONG), ("create", BOOL), ("check", CHECK)]);
const PORT: Kind = Kind::Object(&[("port", U16), ("proto", LONG), ("service", SERVICE)]);
const VOLUME_REQ: Kind = Kind::Object(&[("path", LONG), ("delete_on_stop", BOOL)]);
const MOUNT: Kind = Kind::Object(&[
    ("location", LONG),
    ("target", LONG),
    ("writeable", BOOL),
    ("device", LONG),
    ("data", LONG),
    ("flags", I64),
]);
const DEVICE: Kind = Kind::Object(&[
    ("type", U32),
    ("path", LONG),
    ("major", I64),
    ("minor", I64),
    ("permissions", LONG),
    ("file_mode", U32),
    ("uid", U32),
    ("gid", U32),
    ("allow", BOOL),
]);
const PROCESS: Kind = Kind::Object(&[
    ("args", TEXTS),
    ("env", TEXT_MAP),
    ("ports", Kind::List(&PORT)),
    ("volumes", Kind::List(&VOLUME_REQ)),
    ("omni", BOOL),
    ("host_network", BOOL),
    ("host_pid_namespace", BOOL),
    ("service", LONG),
    ("resurrect", BOOL),
    ("resources", RESOURCES),
    ("mounts", Kind::List(&MOUNT)),
    ("profiles", TEXTS),
    ("linux_capabilities", TEXTS),
    ("allowed_devices", Kind::List(&DEVICE)),
    ("writeable_cgroups", BOOL),
    ("cmd", TEXTS),
    ("entrypoint", TEXTS),
    ("data", BOOL),
]);

const ENTRYPOINT: Kind = Kind::Object(&[
    ("env", TEXT_MAP),
    ("cwd", LONG),
    ("args", TEXTS),
    ("linux_capabilities", TEXTS),
    ("uid", U32),
    ("gid", U32),
]);
const LAYER: Kind =
    Kind::Object(&[("id", LONG), ("type", LONG), ("length", I64), ("hashes", TEXT_MAP), ("meta", TEXT_MAP)]);
const PLATFORM: Kind = Kind::Object(&[("architecture", LONG), ("os", LONG)]);
const ROOTFS: Kind = Kind::Object(&[("platform", PLATFORM), ("layers", Kind::List(&LAYER))]);
const MANIFEST: Kind = Kind::Object(&[
    ("_type", LONG),
    ("meta", TEXT_MAP),
    ("entrypoints", Kind::Map(&ENTRYPOINT)),
    ("rootfs", Kind::List(&ROOTFS)),
]);

const TLS_CERT: Kind = Kind::Object(&[("ca_cert", LONG), ("cert", LONG), ("pin", LONG), ("key", LONG)]);
const CERTIFICATE: Kind = Kind::Object(&[
    ("id", LONG),
    ("routes", TEXTS),
    ("cert", LONG),
    ("key", LONG),
    ("created_at", TIME),
    ("updated_at", TIME),
]);
const HSTS: Kind = Kind::Object(&[("max_age", COUNT), ("include_subdomains", BOOL), ("preload", BOOL)]);
const ACME_ERROR: Kind = Kind::Object(&[("type", LONG), ("detail", LONG)]);

const JOB_STATES: &[&str] = &["pending", "blocked", "starting", "up", "stopping", "down", "crashed", "failed"];

macro_rules! bodies {
    ($($object:ty: [$($rule:expr),* $(,)?], [$(($field:literal, $kind:expr)),* $(,)?];)*) => {
        $(impl RequestBody for $object {
            const RULES: &[Rule] = &[$($rule),*];
            const FIELDS: &[Field] = &[$(($field, $kind)),*];
        })*
    };
}

bodies! {
    Sleep: [Rule::Required("after")], [("after", SHORT), ("ignore", NAMES)];
    Autoscale: [], [("min", U32), ("max", U32), ("requests", U32), ("cpu", U32), ("queue", U32)];
    PreviewSettings: [], [
        ("max", U16), ("days", U16), ("sleep", SHORT), ("data", LONG), ("mask", LONG), ("data_for_forks", BOOL),
        ("inherit", NAMES), ("schedules", BOOL), ("domain", SHORT),
    ];
    NewPreview: [Rule::Required("branch")], [("branch", SHORT)];
    PreviewApproval: [Rule::Required("commit")], [("commit", SHORT)];
    StatusToken: [], [("token", NAME), ("url", URL)];
    QueueLength: [], [("length", U32)];
    NewPromotion: [Rule::Required("from")], [("from", NAME), ("release", NAME)];
    App: [Rule::OneOf("strategy", &STRATEGIES)], [
        ("id", NAME), ("name", LONG), ("meta", TEXT_MAP), ("strategy", LONG), ("release", LONG),
        ("deploy_timeout", I32), ("created_at", TIME), ("updated_at", TIME),
    ];
    Artifact: [
        Rule::Required("type"),
        Rule::OneOf("type", &["docker", "file", "flynn"]),
        Rule::Required("uri"),
        Rule::Uri("uri"),
    ], [
        ("id", NAME), ("type", LONG), ("uri", NAME), ("meta", TEXT_MAP), ("manifest", MANIFEST), ("hashes", TEXT_MAP),
        ("size", I64), ("layer_url_template", LONG), ("created_at", TIME),
    ];
    Release: [], [
        ("id", NAME), ("app_id", NAME), ("artifacts", NAMES), ("env", TEXT_MAP), ("meta", TEXT_MAP),
        ("processes", Kind::Map(&PROCESS)), ("created_at", TIME), ("artifact", NAME),
    ];
    DatabaseLimits: [], [("connections", I32), ("size_bytes", I64), ("temp_bytes", I64)];
    Formation: [], [
        ("app", NAME), ("release", NAME), ("processes", COUNTS), ("tags", TAGS), ("created_at", TIME),
        ("updated_at", TIME),
    ];
    ScaleRequestEvent: [Rule::OneOfRequired("state", &["pending", "cancelled", "complete"])], [
        ("id", NAME), ("app", NAME), ("release", NAME), ("state", LONG), ("old_processes", COUNTS),
        ("new_processes", COUNTS), ("old_tags", TAGS), ("new_tags", TAGS), ("created_at", TIME), ("updated_at", TIME),
        ("error", LONG),
    ];
    Job: [Rule::OneOf("state", JOB_STATES)], [
        ("id", NAME), ("uuid", NAME), ("host_id", NAME), ("app", NAME), ("release", NAME), ("type", NAME),
        ("state", LONG), ("args", TEXTS), ("volumes", NAMES), ("meta", TEXT_MAP), ("exit_status", I32),
        ("host_error", LONG), ("run_at", TIME), ("restarts", I32), ("created_at", TIME), ("updated_at", TIME),
    ];
    NewJob: [Rule::Required("release"), Rule::OneOf("partition", &["background", "system", "user"])], [
        ("release", NAME), ("artifacts", NAMES), ("release_env", BOOL), ("args", TEXTS), ("env", TEXT_MAP),
        ("meta", TEXT_MAP), ("tty", BOOL), ("tty_columns", U16), ("tty_lines", U16), ("disable_log", BOOL),
        ("resources", RESOURCES), ("data", BOOL), ("volumes", Kind::List(&VOLUME_REQ)), ("partition", LONG),
        ("profiles", TEXTS), ("mounts_from", LONG),
    ];
    Provider: [Rule::Required("name"), Rule::Required("url"), Rule::Uri("url")], [
        ("id", NAME), ("url", NAME), ("name", NAME), ("created_at", TIME), ("updated_at", TIME),
    ];
    Resource: [], [
        ("id", NAME), ("provider", NAME), ("external_id", NAME), ("env", TEXT_MAP), ("apps", NAMES),
        ("created_at", TIME),
    ];
    ResourceReq: [], [("apps", NAMES), ("config", Kind::Any)];
    Route: [Rule::OneOfRequired("type", &["http", "tcp"])], [
        ("type", LONG), ("id", NAME), ("parent_ref", LONG), ("service", LONG), ("port", U16), ("leader", BOOL),
        ("created_at", TIME), ("updated_at", TIME), ("domain", LONG), ("certificate", CERTIFICATE), ("tls_cert", LONG),
        ("tls_key", LONG), ("sticky", BOOL), ("path", NAME), ("drain_backends", BOOL), ("disable_keep_alives", BOOL),
        ("managed_certificate_domain", SHORT), ("maintenance", BOOL), ("max_body_bytes", COUNT),
        ("backend_protocol", LONG), ("proxy_protocol", LONG), ("https_redirect", BOOL), ("hsts", HSTS),
    ];
    Sink: [Rule::OneOfRequired("kind", &["syslog"])], [
        ("id", NAME), ("kind", LONG), ("host_managed", BOOL), ("config", Kind::Any), ("created_at", TIME),
        ("updated_at", TIME),
    ];
    Volume: [
        Rule::OneOf("type", &["data", "squashfs", "ext2"]),
        Rule::OneOf("state", &["pending", "created", "destroyed"]),
    ], [
        ("path", LONG), ("delete_on_stop", BOOL), ("id", NAME), ("host_id", NAME), ("type", LONG), ("state", LONG),
        ("app", NAME), ("release", NAME), ("job", NAME), ("job_type", NAME), ("meta", TEXT_MAP), ("created_at", TIME),
        ("updated_at", TIME), ("decommissioned_at", TIME),
    ];
    DomainMigration: [], [
        ("id", NAME), ("old_tls_cert", TLS_CERT), ("tls_cert", TLS_CERT), ("old_domain", SHORT), ("domain", SHORT),
        ("created_at", TIME), ("finished_at", TIME),
    ];
    ManagedCertificate: [Rule::OneOfRequired("status", &["pending", "issued", "failed", "renewing"])], [
        ("id", NAME), ("domain", SHORT), ("route_id", NAME), ("status", LONG), ("cert", LONG), ("key", LONG),
        ("expires_at", TIME), ("last_error", LONG), ("last_error_at", TIME), ("order_url", LONG),
        ("errors", Kind::List(&ACME_ERROR)), ("certificate", CERTIFICATE), ("created_at", TIME), ("updated_at", TIME),
    ];
    AcmeAccount: [], [
        ("key", LONG), ("directory", LONG), ("url", LONG), ("email", LONG),
    ];
    AcmeLease: [], [("holder", NAME), ("term", I64)];
    AcmeRecord: [], [
        ("certificate", Kind::Object(ManagedCertificate::FIELDS)), ("notes", Kind::Any), ("challenge", Kind::Any),
        ("revision", I64), ("deleted", BOOL),
    ];
    WithExternalAccount<AcmeConfig>: [], [
        ("enabled", BOOL), ("contact_email", SHORT), ("directory_url", Kind::Text(512)),
        ("terms_of_service_agreed", BOOL), ("account_key", LONG), ("has_account_key", BOOL), ("eab_kid", SHORT),
        ("eab_hmac_key", LONG), ("created_at", TIME), ("updated_at", TIME),
    ];
    NewPendingChange: [], [("description", NAME), ("process_type", NAME), ("env", TEXT_MAP), ("unset", TEXTS)];
    VolumeMount: [], [("job_type", NAME), ("path", SHORT), ("size_bytes", COUNT)];
    Schedule: [], [
        ("number", I32), ("expression", SHORT), ("time_zone", SHORT), ("args", TEXTS), ("allow_overlap", BOOL),
        ("from_app_json", BOOL), ("next_at", TIME),
    ];
    RoutePolicy: [], [
        ("redirect_to", SHORT), ("users", NAMES), ("allowed_networks", NAMES), ("compress", BOOL), ("log_requests", BOOL),
    ];
    RouteWithPolicy: [], [("route", Kind::Object(Route::FIELDS)), ("policy", Kind::Object(RoutePolicy::FIELDS))];
    History: [], [("entries", Kind::List(&HISTORY_ENTRY))];
    Amounts: [], [("memory_bytes", COUNT), ("jobs", COUNT), ("databases", COUNT)];
    NewRole: [], [("role", SHORT)];
    AppAccessChange: [], [("team", SHORT), ("is_protected", BOOL)];
    Invitation: [], [
        ("id", SHORT), ("email", SHORT), ("is_admin", BOOL), ("is_reset", BOOL), ("role", SHORT), ("team", SHORT),
        ("app", SHORT), ("invited_by", SHORT), ("expires_at", TIME), ("url", NAME),
    ];
    Token: [], [
        ("id", SHORT), ("name", Kind::Text(100)), ("owner", SHORT), ("apps", NAMES), ("actions", NAMES), ("expires_at", TIME),
        ("last_used_at", TIME), ("created_at", TIME), ("secret", SHORT),
    ];
    Source: [], [("kind", SHORT), ("location", URL), ("branch", SHORT)];
    BuildProgress: [], [
        ("number", COUNT), ("output", Kind::Text(1 << 20)), ("state", SHORT), ("revision", LONG), ("message", LONG),
        ("release", SHORT), ("error", LONG),
    ];
    RepositorySettings: [], [("url", URL), ("branch", SHORT), ("known_hosts", Kind::Text(8 << 10))];
    HostKey: [], [("host", SHORT), ("algorithm", SHORT), ("public", Kind::Text(8 << 10)), ("fingerprint", SHORT)];
    NewLimit: [], [("limit", COUNT)];
    MoveTarget: [], [("dedicated", BOOL), ("memory_bytes", COUNT)];
    EnvFile: [], [("text", Kind::Text(1 << 20))];
    NewChannel: [], [("kind", SHORT), ("target", URL), ("team", SHORT), ("topics", NAMES)];
    NotificationSettings: [], [
        ("smtp_url", URL), ("smtp_user", SHORT), ("smtp_password", Kind::Text(1024)), ("mail_from", SHORT),
        ("smtp_ca_certificate", LONG), ("allowed_networks", NAMES),
    ];
    BackupSettings: [], [
        ("destination", Kind::Object(&[("url", URL), ("env", TEXT_MAP), ("key", LONG)])), ("schedule", SHORT),
        ("time_zone", SHORT), ("keep_daily", U16), ("keep_weekly", U16), ("keep_monthly", U16),
    ];
    LogReplay: [], [
        ("destination", Kind::Object(&[("url", URL), ("env", TEXT_MAP), ("key", LONG)])), ("writer", SHORT),
        ("at", TIME), ("resources", NAMES),
    ];
    DnsZone: [], [("name", SHORT), ("provider", SHORT), ("env", TEXT_MAP), ("name_servers", NAMES)];
    PlatformCertificates: [], [("contact_email", SHORT), ("directory_url", Kind::Text(512)), ("terms_of_service_agreed", BOOL)];
    NewDownload: [], [("provider", SHORT), ("artifacts", NAMES), ("parts", NAMES), ("waited_ms", COUNT)];
    NewUpdate: [], [("version", SHORT)];
    NewPatch: [], [("hosts", NAMES), ("reboot", BOOL)];
    NewRemoval: [], [("force", BOOL), ("accepted_losses", TEXTS)];
    AccessRecords: [], [("rows", Kind::List(&Kind::Any))];
    ReleaseRef: [], [("id", LONG), ("deployment", NAME)];
}

/// Names a release. Other fields are ignored.
#[derive(serde::Deserialize, schemars::JsonSchema)]
pub struct ReleaseRef {
    #[serde(default)]
    pub id: Option<String>,
    /// The deployment that switches the release. The request fails if that deployment is finished or cancelled.
    #[serde(default)]
    pub deployment: Option<String>,
}

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub struct RouteWithPolicy {
    pub route: Route,
    pub policy: RoutePolicy,
}

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub struct History {
    pub entries: Vec<HistoryEntry>,
}

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub struct NewRole {
    pub role: Role,
}

/// Rows in a form that only a controller of the same version reads.
#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
pub struct AccessRecords {
    pub rows: Vec<serde_json::Value>,
}
