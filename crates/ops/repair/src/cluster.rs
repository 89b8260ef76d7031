//! Reads the cluster's state and starts jobs.

use std::collections::BTreeMap;

use flynn_discoverd_client::{Client as Discoverd, DiscoverdError};
use flynn_host_client::Client as HostClient;
use flynn_types::host::ActiveJob;
use flynn_types::id::{HostId, JobId};
use flynn_types::platform::PLATFORM_APPS;
use flynn_types::secret::Secret;
use flynn_types::sirenia::ClusterState;
use futures_util::future::join_all;
use tracing::warn;
use uuid::Uuid;

use crate::error::{Error, Result};
use crate::plan::Restart;

const HOSTS: &str = "flynn-host";
pub(crate) const CONTROLLER: &str = "controller";
pub(crate) const SCHEDULER: &str = "controller-scheduler";
/// The databases that system apps may use. Each has the same name for its service, app and process type.
const DATABASES: [&str; 3] = ["postgres", "mariadb", "mongodb"];

/// A snapshot of the cluster.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// The reachable hosts with all their jobs, including those that exited.
    pub hosts: BTreeMap<HostId, Vec<ActiveJob>>,
    /// The error of each unreachable host.
    pub unreachable: Vec<String>,
    /// A controller is registered.
    pub controller: bool,
    /// A scheduler leads.
    pub scheduler: bool,
    /// Each database's state from discoverd.
    pub databases: BTreeMap<String, ClusterState>,
}

/// A client of discoverd and of the hosts registered there.
#[derive(Clone, Debug)]
pub struct Cluster {
    discoverd: Discoverd,
    host_key: Option<Secret>,
}

impl Cluster {
    /// `host_key` is the key of the host API, if the hosts require one.
    pub fn new(discoverd: Discoverd, host_key: Option<String>) -> Self {
        Self { discoverd, host_key: host_key.map(Secret::new) }
    }

    pub fn discoverd(&self) -> &Discoverd {
        &self.discoverd
    }

    async fn controller(&self) -> Result<bool> {
        Ok(!self.instances(CONTROLLER).await?.is_empty())
    }

    async fn scheduler(&self) -> Result<bool> {
        let leader = self.discoverd.leader(SCHEDULER).await;
        Ok(optional(leader).map_err(|err| discovery_error(SCHEDULER, err))?.flatten().is_some())
    }

    async fn instances(&self, service: &str) -> Result<Vec<flynn_types::discoverd::Instance>> {
        let instances = optional(self.discoverd.instances(service).await);
        Ok(instances.map_err(|err| discovery_error(service, err))?.unwrap_or_default())
    }

    /// Reads the state that repair decisions need.
    ///
    /// # Errors
    /// Fails if discoverd is unreachable or a database's state is invalid. Unreachable hosts are listed in the view.
    pub async fn snapshot(&self) -> Result<View> {
        let mut view =
            View { controller: self.controller().await?, scheduler: self.scheduler().await?, ..View::default() };
        for service in DATABASES {
            let meta =
                optional(self.discoverd.meta(service).await).map_err(|err| discovery_error(service, err))?.flatten();
            let state = meta.as_ref().map(ClusterState::from_meta).transpose();
            let state = state.map_err(|err| Error::State { service: service.to_owned(), err })?.flatten();
            view.databases.extend(state.map(|state| (service.to_owned(), state)));
        }
        let clients = self.clients().await?;
        let responses = join_all(clients.iter().map(|(_, client)| client.jobs(false))).await;
        for ((id, _), response) in clients.into_iter().zip(responses) {
            match response {
                Ok(jobs) => {
                    view.hosts.insert(id, jobs.into_values().collect());
                }
                Err(err) => view.unreachable.push(format!("host {id}: {}", flynn_types::error::with_causes(&err))),
            }
        }
        Ok(view)
    }

    /// Returns the platform's process types that have no registered job, as `APP.TYPE`. A service that never existed belongs
    /// to a component that the cluster's manifest left out.
    pub(crate) async fn missing_processes(&self) -> Result<Vec<String>> {
        let services = self.discoverd.services().await.map_err(|err| discovery_error("its services", err))?;
        let mut missing = Vec::new();
        for app in PLATFORM_APPS {
            for process in app.processes {
                if services.iter().any(|name| name == process.service)
                    && self.instances(process.service).await?.is_empty()
                {
                    missing.push(format!("{}.{}", app.name, process.name));
                }
            }
        }
        Ok(missing)
    }

    /// Starts a copy of a job on its host; returns its id.
    ///
    /// # Errors
    /// Fails if the host is no longer registered or rejects the job.
    pub async fn start(&self, start: &Restart) -> Result<JobId> {
        let id = JobId::new(&start.host, Uuid::new_v4());
        let clients = self.clients().await?;
        let client = clients.into_iter().find(|(host, _)| *host == start.host).map(|(_, client)| client);
        let client = client.ok_or_else(|| Error::Message(format!("host {} is not registered any more", start.host)))?;
        let started = client.add_job_even_draining(&start.job.again(&id)).await;
        started.map_err(|err| Error::Host { host: start.host.to_string(), err })?;
        Ok(id)
    }

    async fn clients(&self) -> Result<Vec<(HostId, HostClient)>> {
        let instances = self.instances(HOSTS).await?;
        let clients = instances.into_iter().filter_map(|instance| {
            let id: HostId = instance.meta.get("id")?.parse().ok()?;
            match HostClient::new(
                &format!("http://{}", instance.addr),
                self.host_key.as_ref().map(|key| key.expose().as_str()),
            ) {
                Ok(client) => Some((id, client)),
                Err(err) => {
                    warn!(host_id = %id, addr = instance.addr, %err, "a host is registered with an invalid address");
                    None
                }
            }
        });
        Ok(clients.collect())
    }
}

/// Maps an unknown service to `None`.
fn optional<T>(response: Result<T, DiscoverdError>) -> Result<Option<T>, DiscoverdError> {
    match response {
        Ok(response) => Ok(Some(response)),
        Err(err) if err.is_not_found() => Ok(None),
        Err(err) => Err(err),
    }
}

fn discovery_error(service: &str, err: DiscoverdError) -> Error {
    Error::Discovery { service: service.to_owned(), err }
}
