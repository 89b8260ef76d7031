//! Reads the state that repair decisions need.

use std::collections::BTreeMap;

use flynn_cluster_client::Cluster;
use flynn_types::error::with_causes;
use flynn_types::host::ActiveJob;
use flynn_types::id::HostId;
use flynn_types::sirenia::ClusterState;
use futures_util::future::join_all;

use crate::error::{Error, Result};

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

impl View {
    /// Fails if discoverd is unreachable or a database's state is invalid. Unreachable hosts are listed in the view.
    pub(crate) async fn observe(cluster: &Cluster) -> Result<Self> {
        let discoverd = &cluster.discoverd;
        let mut view = Self {
            controller: !discoverd.instances(CONTROLLER).await?.is_empty(),
            scheduler: discoverd.leader(SCHEDULER).await?.is_some(),
            ..Self::default()
        };

        for service in DATABASES {
            let Some(meta) = discoverd.meta(service).await? else { continue };
            let state =
                ClusterState::from_meta(&meta).map_err(|err| Error::State { service: service.to_owned(), err })?;
            view.databases.extend(state.map(|state| (service.to_owned(), state)));
        }

        let hosts = cluster.hosts().await?;
        let responses = join_all(hosts.iter().map(|host| host.client.jobs(false))).await;
        for (host, response) in hosts.into_iter().zip(responses) {
            match response {
                Ok(jobs) => {
                    view.hosts.insert(host.id, jobs.into_values().collect());
                }
                Err(err) => view.unreachable.push(format!("host {}: {}", host.id, with_causes(&err))),
            }
        }
        Ok(view)
    }
}
