//! The names by which the controller, the hosts and the peers know the connection poolers of a database instance.
//!
//! Each host runs a pooler for each instance of PostgreSQL. `crates/data/postgres/src/pooler` explains the design.
//!
//! A pooler is a job of the app `flynn-databases`, and its process type is the instance's name. No formation has it, so no
//! deployment ends it. It can outlive any number of updates, which makes these names a stored format.

use flynn_types::discoverd::Instance;
use flynn_types::engine::{DATABASES, InstanceName};
use flynn_types::host::JobIdentity;

/// The variable, and the member of a pooler's metadata, that names its host.
pub const HOST: &str = "POOLER_HOST";
/// The variable, and the member of a pooler's metadata, that identifies its image and its settings.
pub const REVISION: &str = "POOLER_REVISION";
/// A pooler has this metadata while it holds back all transactions.
pub const PAUSED: &str = "PAUSED";
/// A peer has this metadata if it works with poolers. A primary of an earlier version would not tell them of a rotation.
pub const SUPPORTED: &str = "SUPPORTS_POOLERS";

const SERVICE_SUFFIX: &str = "-pool";

/// Returns the instance with this name, if its engine has poolers.
pub fn pooled_instance(name: &str) -> Option<InstanceName> {
    InstanceName::parse(name).filter(|instance| instance.engine.pool_port.is_some())
}

/// The controller creates this service. While it exists, hosts send new jobs to the poolers, and its removal ends them.
pub fn service(instance: InstanceName) -> String {
    format!("{instance}{SERVICE_SUFFIX}")
}

/// Returns the name under which a job finds the pooler of its host.
pub fn host_name(instance: InstanceName) -> String {
    format!("{}.discoverd", service(instance))
}

pub fn instance_of_service(service: &str) -> Option<InstanceName> {
    pooled_instance(service.strip_suffix(SERVICE_SUFFIX)?)
}

/// Returns the instance that this job serves, if the job is a pooler.
pub fn instance_of_job(job: &JobIdentity) -> Option<InstanceName> {
    pooled_instance(&job.process_type).filter(|_| job.is_trusted && job.app_name == DATABASES)
}

/// Returns the pooler that takes the new connections of a host. Older ones only keep the clients that they have.
pub fn newest_on<'a>(host: &str, poolers: impl IntoIterator<Item = &'a Instance>) -> Option<&'a Instance> {
    let on_host = poolers.into_iter().filter(|pooler| pooler.meta.get(HOST).is_some_and(|own| own == host));
    on_host.max_by_key(|pooler| pooler.index)
}

pub fn job_id(pooler: &Instance) -> Option<&String> {
    pooler.meta.get("FLYNN_JOB_ID")
}
