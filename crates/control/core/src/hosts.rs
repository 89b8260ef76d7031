//! The cluster's hosts, as discoverd knows them.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_host_client::Client;
use flynn_http::ClientError;
use flynn_store::{Error, Result};
use flynn_types::discoverd::{HOST_SERVICE, Instance};
use flynn_types::error::ApiError;
use flynn_types::roster::{self, Absence, Absences};
use rand::seq::SliceRandom as _;

use crate::mode::Mode;
use crate::state::ApiState;

/// Converts the error of a host request. The host's own API errors pass unchanged.
pub fn host_error(error: ClientError) -> Error {
    match error {
        ClientError::Status { error, .. } => error.into(),
        error if error.is_retryable() => ApiError::unavailable(format!("the host does not answer: {error}")).into(),
        error => ApiError::internal(format!("invalid response from the host: {error}")).into(),
    }
}

/// A host and a client of it.
pub struct Host {
    pub id: String,
    pub addr: String,
    pub tags: BTreeMap<String, String>,
    /// Such a host refuses new jobs.
    pub is_draining: bool,
    pub client: Client,
}

/// All registered hosts in random order.
pub async fn all(api: &ApiState) -> Result<Vec<Host>> {
    let discoverd = api.discoverd();
    let discoverd = discoverd.ok_or_else(|| ApiError::unavailable("hosts are not known: there is no discoverd"))?;
    let instances = match discoverd.instances(HOST_SERVICE).await {
        Ok(instances) => instances,
        Err(err) if err.is_not_found() => Vec::new(),
        Err(err) => return Err(ApiError::unavailable(format!("hosts cannot be found: {err}")).into()),
    };
    let key = api.config.host_key.as_ref().map(|key| key.expose().as_str());
    let mut hosts: Vec<_> = instances.iter().filter_map(|instance| host(instance, key)).collect();
    hosts.shuffle(&mut rand::rng());
    Ok(hosts)
}

fn host(instance: &Instance, key: Option<&str>) -> Option<Host> {
    let id = instance.meta.get("id")?.clone();
    let client = Client::new(&format!("http://{}", instance.addr), key).ok()?;
    let tag = |(key, value): (&String, &String)| Some((key.strip_prefix("tag:")?.to_owned(), value.clone()));
    let is_draining = instance.meta.get("drain").is_some_and(|value| value == "true");
    Some(Host {
        id,
        addr: instance.addr.clone(),
        tags: instance.meta.iter().filter_map(tag).collect(),
        is_draining,
        client,
    })
}

/// The host with this id.
pub async fn find(api: &ApiState, id: &str) -> Result<Host> {
    let host = all(api).await?.into_iter().find(|host| host.id == id);
    host.ok_or_else(|| Error::from(ApiError::internal(format!("host {id} is not registered: it may be down"))))
}

/// The result of asking all hosts the same question.
pub struct Answers<T> {
    pub answers: Vec<T>,
    /// The hosts that are down, too slow, or too old for the question.
    pub missing: Vec<String>,
}

/// Asks all hosts at once. Fails if one of them calls the question invalid.
pub async fn ask_all<T, F>(api: &ApiState, timeout: Duration, ask: impl Fn(Client) -> F) -> Result<Answers<T>>
where
    F: Future<Output = Result<T, ClientError>>,
{
    let hosts = all(api).await?;
    let asking = futures_util::future::join_all(
        hosts.iter().map(|host| tokio::time::timeout(timeout, ask(host.client.clone()))),
    );
    let (results, down) = tokio::join!(asking, down(api));

    let (mut answers, mut missing) = (Vec::new(), down.unwrap_or_default());
    for (host, result) in hosts.into_iter().zip(results) {
        missing.retain(|id| *id != host.id);
        match result {
            Ok(Ok(answer)) => answers.push(answer),
            Ok(Err(ClientError::Status { status: 400, error })) => return Err(error.into()),
            _ => missing.push(host.id),
        }
    }
    missing.sort();
    Ok(Answers { answers, missing })
}

/// Returns the members that are no longer registered.
pub async fn down(api: &ApiState) -> Option<Vec<String>> {
    let mut absent = api.discoverd()?.document::<Absences>(roster::SERVICE).read().await.ok()??.value.absent;
    absent.retain(|_, absence| matches!(absence, Absence::Down | Absence::Lost));
    Some(absent.into_keys().collect())
}

/// The bytes of a host's disk, or of its pool of volumes.
#[derive(Clone, Copy)]
pub struct DiskSpace {
    pub used: u64,
    pub free: u64,
}

impl DiskSpace {
    /// Returns the bytes that may still be written before the disk is nine tenths full.
    pub fn spare(self) -> u64 {
        self.free.saturating_sub((self.used + self.free) / 10)
    }
}

/// Returns the space for volumes on each host that answers, by the host's id.
pub async fn disk_space(api: &ApiState) -> Result<BTreeMap<String, DiskSpace>> {
    let mut hosts = BTreeMap::new();
    for stats in ask_all(api, Duration::from_secs(10), |host| async move { host.stats().await }).await?.answers {
        let used = stats.zpool_used_bytes.unwrap_or(stats.disk_used_bytes);
        hosts.insert(stats.host_id, DiskSpace { used, free: stats.zpool_free_bytes.unwrap_or(stats.disk_free_bytes) });
    }
    Ok(hosts)
}

/// Like [`all`], but a controller outside of a cluster gets an empty list instead of an error.
pub async fn all_if_any(api: &ApiState) -> Result<Vec<Host>> {
    match api.mode {
        Mode::Cluster(_) => all(api).await,
        Mode::Standalone | Mode::Restore => Ok(Vec::new()),
    }
}
