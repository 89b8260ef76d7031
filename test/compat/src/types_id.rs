//! Released items of `flynn_types::id`.

use crate::has_type;
use flynn_types::id::{HostId, InvalidHostId, InvalidJobId, JobId, MAX_ID_LEN, is_path_safe};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::borrow::Borrow;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::str::FromStr;
use uuid::Uuid;

const _: usize = MAX_ID_LEN;

fn host_id_from_hostname(hostname: &str) -> Result<HostId, InvalidHostId> {
    HostId::from_hostname(hostname)
}
fn host_id_as_str(this: &HostId) {
    let _: &str = HostId::as_str(this);
}
implements!(String: From<HostId>);
implements!(HostId: Send + Sync + Clone + Debug + PartialEq + Eq + PartialOrd + Ord + Hash + Serialize + DeserializeOwned + FromStr + Display + TryFrom<String> + AsRef<str> + Borrow<str>);

fn invalid_host_id_variants(this: InvalidHostId) {
    match this {
        InvalidHostId::Characters(first) => has_type::<String>(first),
        InvalidHostId::Dash | InvalidHostId::Empty => {}
    }
}
implements!(InvalidHostId: Send + Sync + Clone + Debug + PartialEq + Eq + std::error::Error + Display);

fn job_id_new(host: &HostId, unique: Uuid) -> JobId {
    JobId::new(host, unique)
}
fn job_id_as_str(this: &JobId) {
    let _: &str = JobId::as_str(this);
}
fn job_id_uuid(this: &JobId) -> Option<Uuid> {
    JobId::uuid(this)
}
fn job_id_host(this: &JobId) {
    let _: Option<&str> = JobId::host(this);
}
fn job_id_hostname(this: &JobId) {
    let _: &str = JobId::hostname(this);
}
implements!(String: From<JobId>);
implements!(JobId: Send + Sync + Clone + Debug + PartialEq + Eq + PartialOrd + Ord + Hash + Serialize + DeserializeOwned + FromStr + Display + TryFrom<String> + AsRef<str> + Borrow<str>);

fn invalid_job_id_fields(InvalidJobId(first): InvalidJobId) {
    let _: String = first;
}
implements!(InvalidJobId: Send + Sync + Clone + Debug + PartialEq + Eq + std::error::Error + Display);

fn call_is_path_safe(text: &str) -> bool {
    is_path_safe(text)
}
