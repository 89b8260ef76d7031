//! Keeps a current connection pooler running on each host, for each instance of PostgreSQL. An outdated one exits by itself.

use std::time::Duration;

use flynn_background::{Lock, Outcome, Task};
use flynn_catalogue::pooler;
use flynn_core::hosts::{self, Host, host_error};
use flynn_core::{ApiState, jobs};
use flynn_discoverd_client::DiscoverdError;
use flynn_store as store;
use flynn_store::{Error, Result};
use flynn_types::controller::{NewJob, SYSTEM_PARTITION};
use flynn_types::discoverd::{Instance, ServiceConfig};
use flynn_types::engine::{DATABASES, InstanceName};
use flynn_types::error::ApiError;
use flynn_types::host::{Job, metadata};
use flynn_types::resource::ResourceType;
use flynn_types::rotation::password_hash;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;
use uuid::Uuid;

use crate::cluster::{self, discoverd};
use crate::server;

/// Until a host has its pooler, its jobs connect to another host's, and stay there.
const PASS_INTERVAL: Duration = Duration::from_secs(5);
const HOST_TIMEOUT: Duration = Duration::from_secs(5);
const START_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The scheduler counts this much, which an ordinary number of clients needs.
const MEMORY_REQUEST: i64 = 16 << 20;
const MILLICORES_REQUEST: i64 = 10;
/// Enough for all clients that a pooler admits, each with TLS.
const MEMORY_LIMIT: i64 = 1 << 30;

pub(crate) fn task(api: &ApiState) -> Task {
    Task::new("database-poolers", PASS_INTERVAL, api.clone(), reconcile_all)
}

/// Starts the poolers of an instance that has none, so that its first app finds them. If that fails, the task starts them later.
pub(crate) async fn start_first(api: &ApiState, instance: InstanceName) {
    let starting = async {
        if primary_supports_poolers(api, instance).await? == Some(true)
            && let Some(desired) = Desired::read(api, instance).await?
            && desired.registered(api).await?.is_empty()
        {
            let hosts = hosts::all(api).await?;
            desired.start_missing(api, &hosts).await?;
            desired.wait_until_registered(api, &hosts, Instant::now() + START_TIMEOUT).await?;
        }
        Ok::<_, Error>(())
    };
    if let Err(err) = starting.await {
        warn!(%instance, %err, "the connection poolers have not started yet");
    }
}

/// Returns `None` while the instance has no primary.
async fn primary_supports_poolers(api: &ApiState, instance: InstanceName) -> Result<Option<bool>> {
    let primary = discoverd(api)?.leader(&instance.to_string()).await.map_err(unavailable)?;
    Ok(primary.map(|primary| primary.meta.contains_key(pooler::SUPPORTED)))
}

async fn reconcile_all(api: ApiState) -> Result<Outcome> {
    let services = discoverd(&api)?.services().await.map_err(unavailable)?;

    // A pooler that started while its instance was being deleted has created its service again.
    for instance in services.iter().filter_map(|service| pooler::instance_of_service(service)) {
        if !services.contains(&instance.to_string()) {
            server::remove_service(&api, &pooler::service(instance)).await?;
        }
    }

    let instances: Vec<_> = services.iter().filter_map(|service| pooler::pooled_instance(service)).collect();
    if instances.is_empty() {
        return Ok(Outcome::Done);
    }

    // One broken instance must not hold up the others.
    let hosts = hosts::all(&api).await?;
    let mut result = Ok(Outcome::Done);
    let mut starting = Vec::new();
    for instance in instances {
        match reconcile(&api, instance, services.contains(&pooler::service(instance)), &hosts).await {
            Ok(desired) => starting.extend(desired),
            Err(err) => result = Err(err),
        }
    }

    let deadline = Instant::now() + START_TIMEOUT;
    for desired in starting {
        desired.wait_until_registered(&api, &hosts, deadline).await?;
    }
    result
}

/// Starts or ends the poolers of an instance. Returns their description if some are now starting.
async fn reconcile(
    api: &ApiState,
    instance: InstanceName,
    has_poolers: bool,
    hosts: &[Host],
) -> Result<Option<Desired>> {
    let needs_poolers = match primary_supports_poolers(api, instance).await? {
        // The support ends when an update is undone.
        Some(is_supported) => is_supported,
        // After a reboot, the poolers start before there is a primary, so that the apps' first connections find them.
        None => has_poolers && is_open_to_apps(api, instance).await?,
    };
    if !needs_poolers {
        if has_poolers {
            server::remove_service(api, &pooler::service(instance)).await?;
        }
        return Ok(None);
    }

    let Some(desired) = Desired::read(api, instance).await? else { return Ok(None) };
    let registered = desired.registered(api).await?;
    if hosts.iter().all(|host| desired.runs_on(host, &registered)) || !is_open_to_apps(api, instance).await? {
        return Ok(None);
    }
    desired.start_missing(api, hosts).await?;
    Ok(Some(desired))
}

/// False for an instance that only proves a backup, or that keeps a deleted resource.
async fn is_open_to_apps(api: &ApiState, instance: InstanceName) -> Result<bool> {
    let directory = store::instance::directory(&mut *api.sql().await?).await?;
    Ok(directory.instances.contains_key(&instance.to_string()))
}

/// The pooler that each host should run for an instance.
struct Desired {
    instance: InstanceName,
    release_id: String,
    image_id: String,
    password: String,
}

impl Desired {
    async fn read(api: &ApiState, instance: InstanceName) -> Result<Option<Self>> {
        let sql = &mut *api.sql().await?;
        let password = server::release_of(sql, &instance.to_string()).await?.env.remove(instance.engine.admin_variable);

        // An update changes this release before any instance, so the new poolers already run when the primary is replaced.
        let mut release = server::release_of(sql, DATABASES).await?;
        let image_id = release.env.remove(&instance.engine.image_variable());
        Ok(image_id.zip(password).map(|(image_id, password)| Self {
            instance,
            release_id: release.id,
            image_id,
            password,
        }))
    }

    fn revision(&self) -> String {
        password_hash(&format!("{} {}", self.image_id, self.password))
    }

    async fn registered(&self, api: &ApiState) -> Result<Vec<Instance>> {
        discoverd(api)?.instances(&pooler::service(self.instance)).await.map_err(unavailable)
    }

    fn runs_on(&self, host: &Host, registered: &[Instance]) -> bool {
        let newest = pooler::newest_on(&host.id, registered);
        newest.is_some_and(|newest| newest.meta.get(pooler::REVISION) == Some(&self.revision()))
    }

    async fn start_missing(&self, api: &ApiState, hosts: &[Host]) -> Result<()> {
        let service = pooler::service(self.instance);
        let starting = async {
            discoverd(api)?.add_service(&service, &ServiceConfig::default()).await.map_err(unavailable)?;
            let registered = self.registered(api).await?;
            let lacking = hosts.iter().filter(|host| !self.runs_on(host, &registered));
            let starts = lacking.map(async |host| {
                let started = timeout(HOST_TIMEOUT, self.start_on(api, host, &registered)).await;
                started.map_err(|_| ApiError::unavailable(format!("host {} does not answer", host.id)))?
            });
            join_all(starts).await.into_iter().collect::<Result<()>>()
        };
        Lock::new(cluster::LOCK_CLASS, &service).run(&api.pool, starting).await.map(drop)
    }

    /// Its failure lets the status warn of poolers that keep crashing.
    async fn wait_until_registered(&self, api: &ApiState, hosts: &[Host], deadline: Instant) -> Result<()> {
        loop {
            let registered = self.registered(api).await?;
            let Some(host) = hosts.iter().find(|host| !self.runs_on(host, &registered)) else { return Ok(()) };
            if Instant::now() > deadline {
                let problem = format!("the pooler of {} has not started on {}", self.instance, host.id);
                return Err(ApiError::unavailable(format!("{problem}: see `flynn -a flynn-databases log`")).into());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn start_on(&self, api: &ApiState, host: &Host, registered: &[Instance]) -> Result<()> {
        let is_starting = |job: &Job| {
            pooler::instance_of_job(&job.identity()) == Some(self.instance)
                && registered.iter().all(|other| pooler::job_id(other) != Some(&job.id))
        };
        if host.client.jobs(true).await.map_err(host_error)?.values().any(|active| is_starting(&active.job)) {
            return Ok(());
        }

        // A drained host needs its pooler before the first app returns to it.
        let plan = jobs::plan(api, DATABASES, self.new_job(api, host).await?).await?;
        let job = plan.host_job(&format!("{}-{}", host.id, Uuid::new_v4()), false);
        host.client.add_job_even_draining(&job).await.map_err(host_error)
    }

    async fn new_job(&self, api: &ApiState, host: &Host) -> Result<NewJob> {
        let Self { instance, .. } = *self;
        let mut env = server::certificate_variables(&mut *api.sql().await?, &pooler::host_name(instance)).await?;
        env.insert(instance.engine.instance_variable.to_owned(), instance.to_string());
        env.insert(instance.engine.admin_variable.to_owned(), self.password.clone());
        env.insert(pooler::HOST.to_owned(), host.id.clone());
        env.insert(pooler::REVISION.to_owned(), self.revision());

        let mut job = NewJob {
            release_id: self.release_id.clone(),
            artifact_ids: vec![self.image_id.clone()],
            args: ["/bin/flynn-system", "postgres-pooler"].map(str::to_owned).into(),
            env,
            meta: [(metadata::TYPE.to_owned(), instance.to_string())].into(),
            partition: SYSTEM_PARTITION.to_owned(),
            ..NewJob::default()
        };
        let memory = job.resources.0.entry(ResourceType::Memory).or_default();
        (memory.request, memory.limit) = (Some(MEMORY_REQUEST), Some(MEMORY_LIMIT));
        job.resources.0.entry(ResourceType::Cpu).or_default().request = Some(MILLICORES_REQUEST);
        Ok(job)
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it is an argument of map_err")]
fn unavailable(err: DiscoverdError) -> Error {
    ApiError::unavailable(format!("the connection poolers cannot be found: {err}")).into()
}
