//! Observes the cluster through discoverd, the controller and the hosts.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_catalogue::pooler;
use flynn_cluster_client::{Cluster, ClusterError};
use flynn_discoverd_client::{DiscoverdError, Document};
use flynn_host_client::Client as HostClient;
use flynn_http::ClientError;
use flynn_types::controller::ExpandedFormation;
use flynn_types::discoverd::Instance;
use flynn_types::engine::{DATABASES, Directory, InstanceName, ResourceOptions};
use flynn_types::host::{ActiveJob, metadata};
use flynn_types::project::VOLUME_OWNER;
use flynn_types::resource::ResourceType;
use flynn_types::roster;
use flynn_types::sirenia::{ClusterState, Role};
use futures_util::future::join_all;

use crate::database::{self, Database, POSTGRES, Peer};
use crate::inventory::{Records, is_lasting};
use crate::plan::Removal;
use crate::view::{Host, Job, Process, View};
use crate::{Roster, plan};

pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than the handover of a database, with which a drain begins.
const TURN_TIMEOUT: Duration = Duration::from_secs(90);

/// Drains, patches and removes the hosts of a cluster, and reports on them.
#[derive(Clone, Debug)]
pub struct Lifecycle {
    pub(crate) cluster: Cluster,
}

#[derive(Debug, thiserror::Error)]
pub enum LifecycleError {
    #[error("cannot ask discoverd")]
    Discovery(#[from] DiscoverdError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Request(#[from] ClientError),
    #[error(transparent)]
    Peer(#[from] flynn_sirenia_client::PeerError),
    /// A check has found that the change could not finish.
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Other(String),
}

impl Lifecycle {
    pub fn new(cluster: Cluster) -> Self {
        Self { cluster }
    }

    pub fn document(&self) -> Document<Roster> {
        self.cluster.discoverd.document(roster::SERVICE)
    }

    pub async fn roster(&self) -> Result<Roster, LifecycleError> {
        Ok(self.document().read().await?.map(|revision| revision.value).unwrap_or_default())
    }

    /// Writes the roster if `change` changes it, and returns the index of that write. `change` may be called again.
    pub async fn change_roster(&self, mut change: impl FnMut(&mut Roster)) -> Result<Option<u64>, LifecycleError> {
        let changed = |before: Option<Roster>| {
            let before = before.unwrap_or_default();
            let mut after = before.clone();
            change(&mut after);
            (after != before).then_some(after)
        };
        Ok(self.document().update(changed).await?.map(|revision| revision.index))
    }

    /// Returns why a drain of this host could not finish.
    async fn drain_obstacle(&self, id: &str) -> Result<Option<String>, LifecycleError> {
        let mut view = self.observe().await?;
        let host = view.hosts.get_mut(id).ok_or_else(|| LifecycleError::Other(format!("{id} does not respond")))?;
        host.jobs =
            self.host(id).await?.jobs(true).await?.values().filter(|active| !is_pooler(active)).map(job).collect();
        Ok(plan::drain_obstacle(&view, id))
    }

    /// Runs a check and its change while no other command does. Each of two drains could otherwise count on the other's host.
    ///
    /// Commands queue up as instances of a service, whose oldest instance leads. That of a killed command expires.
    pub async fn exclusively<T>(&self, work: impl Future<Output = T>) -> Result<T, LifecycleError> {
        // Nothing connects to this address. It only makes the instance's id unique.
        let [a, b, c, port, ..] = uuid::Uuid::new_v4().into_bytes();
        let ticket = Instance::new("tcp", &format!("127.{a}.{b}.{c}:{}", u16::from(port) + 1), BTreeMap::new());
        let registration = self.cluster.discoverd.register(roster::SERVICE, ticket.clone());

        let mut queue = self.cluster.discoverd.watch(roster::SERVICE);
        let turn = async {
            while queue.view().leader.as_ref().is_none_or(|leader| leader.id != ticket.id) {
                queue.next().await;
            }
        };
        let result = match tokio::time::timeout(TURN_TIMEOUT, turn).await {
            Ok(()) => Ok(work.await),
            Err(_) => Err(LifecycleError::Other(
                "nothing was changed: another command is changing the hosts, or they have no majority".to_owned(),
            )),
        };
        registration.deregister().await;
        result
    }

    /// Returns the consequences of removing a host now.
    pub(crate) async fn removal(&self, host: &str) -> Result<Removal, LifecycleError> {
        let mut view = self.observe().await?;
        self.assign_roles(&mut view.inventory).await?;
        Ok(plan::removal(&view, host))
    }

    /// Returns for each host the number of stored files that have their last copy there, once `without` is gone.
    pub async fn single_copies(&self, without: &str) -> Result<BTreeMap<String, u64>, LifecycleError> {
        let path = format!("/.well-known/single-copies/{}", flynn_http::path_segment(without));
        match self.cluster.discoverd.http("http://blobstore.discoverd").get_json(&path).await {
            Err(err) if err.is_not_found() => Ok(BTreeMap::new()), // an earlier release
            counts => Ok(counts?),
        }
    }

    /// Returns the service and the process type of every database server, the platform's own one first.
    pub async fn database_servers(&self) -> Result<Vec<(String, &'static str)>, LifecycleError> {
        let directory = self.cluster.discoverd.document::<Directory>(DATABASES).read().await?;
        let mut servers = vec![(POSTGRES.to_owned(), POSTGRES)];
        for name in directory.into_iter().flat_map(|revision| revision.value.instances.into_keys()) {
            servers.extend(InstanceName::parse(&name).map(|instance| (name, instance.engine.process)));
        }
        Ok(servers)
    }

    /// Fails while a replicated database lacks a peer. Its deployment would be refused, and an update would then be undone.
    pub async fn check_databases_can_be_updated(&self) -> Result<(), LifecycleError> {
        for (service, kind) in self.database_servers().await? {
            let database = Database::observe(&self.cluster.discoverd, &service, kind).await?;
            if database.lacks_a_peer() {
                let (running, desired) = (database.peers.len(), database.desired_peers);
                return Err(LifecycleError::Refused(format!(
                    "{service} has {running} of {desired} peers, so none of them can be replaced: \
                     bring the missing host back, or add a host"
                )));
            }
        }
        Ok(())
    }

    /// Whether clients find the primary of a database server, and it takes their writes.
    pub async fn takes_writes(&self, service: &str, kind: &str) -> Result<bool, LifecycleError> {
        let discoverd = &self.cluster.discoverd;
        let has_leader = discoverd.leader(service).await?.is_some();
        Ok(has_leader && Database::observe(discoverd, service, kind).await?.is_writable())
    }

    /// Lets other peers take over wherever the host has the primary or the sync of a database server.
    pub async fn hand_over_database(&self, host: &str) -> Result<(), LifecycleError> {
        let handovers =
            self.database_servers().await?.into_iter().map(|(service, kind)| self.hand_over(service, kind, host));
        join_all(handovers).await.into_iter().collect()
    }

    async fn hand_over(&self, service: String, kind: &str, host: &str) -> Result<(), LifecycleError> {
        match self.writing_peer(&service, kind, host).await? {
            Some(peer) => database::hand_over(&self.cluster.discoverd, &service, kind, &peer).await,
            None => Ok(()),
        }
    }

    /// Returns the host's peer of a database server if commits wait for it and another peer can take its place.
    async fn writing_peer(&self, service: &str, kind: &str, host: &str) -> Result<Option<Peer>, LifecycleError> {
        let database = Database::observe(&self.cluster.discoverd, service, kind).await?;
        Ok(database.peer_on(host).filter(|peer| peer.role != Role::Async && database.can_spare_a_peer()).cloned())
    }

    /// Marks a host as draining, unless that drain could not finish. Returns a description of the database's handover.
    pub async fn begin_drain(&self, id: &str, reason: &str) -> Result<Option<String>, LifecycleError> {
        self.exclusively(async {
            match self.drain_obstacle(id).await? {
                Some(obstacle) => Err(LifecycleError::Refused(obstacle)),
                None => self.mark_draining(id, reason).await,
            }
        })
        .await?
    }

    /// Marks a host as draining. Its database peer hands over before that: the scheduler then replaces all jobs at once,
    /// which would make the pause of writes twice as long. Returns a description of the handover, if there was one.
    async fn mark_draining(&self, id: &str, reason: &str) -> Result<Option<String>, LifecycleError> {
        let host = self.host(id).await?;
        let handover = async {
            // With several drains, the plan decides whether enough peers remain.
            if self.cluster.hosts().await?.iter().any(|host| host.is_draining()) {
                return Ok(None);
            }
            let Some(peer) = self.writing_peer(POSTGRES, POSTGRES, id).await? else { return Ok(None) };
            database::hand_over(&self.cluster.discoverd, POSTGRES, POSTGRES, &peer).await?;
            host.stop_job(&peer.job).await?;
            Ok::<_, LifecycleError>(Some(format!("the {} of {POSTGRES} hands over", peer.role)))
        };
        // After a failure, the plan tries again and reports why it waits.
        let description = handover.await.unwrap_or_default();
        host.drain(reason).await?;
        Ok(description)
    }

    pub(crate) async fn host(&self, id: &str) -> Result<HostClient, LifecycleError> {
        Ok(self.cluster.host(id).await?.client)
    }

    /// Whether discoverd alone shows that there is nothing to do, which spares controller and hosts the observation.
    pub(crate) async fn is_at_rest(&self) -> Result<bool, LifecycleError> {
        let roster = self.roster().await?;
        let mut lacks_peer = false;
        for (service, _) in self.database_servers().await? {
            let database = self.cluster.discoverd.document::<Option<ClusterState>>(&service).read().await?;
            lacks_peer |=
                database.and_then(|it| it.value).is_some_and(|state| !state.singleton && state.asyncs.is_empty());
        }
        let has_work =
            roster.absences.gone().next().is_some() || !roster.drains.is_empty() || roster.running_patch().is_some();
        Ok(!has_work && !lacks_peer && !self.cluster.hosts().await?.iter().any(is_busy))
    }

    pub(crate) async fn observe(&self) -> Result<View, LifecycleError> {
        let controller = self.cluster.controller().await?;
        let mut records = Records::read(&controller).await?;
        // An earlier controller cannot decommission the volume of a deleted app. A removal still lists that volume.
        let known_apps = records.data.apps.iter().filter(|app| app.deleted_at.is_none() || !records.is_partial);
        let apps: BTreeMap<_, _> = known_apps.map(|app| (app.id.clone(), app.name.clone())).collect();

        let mut processes = Vec::new();
        for formation in controller.active_formation_list().await?.decode() {
            processes.extend(processes_of(&formation?));
        }

        // Before the hosts' lists, so that a recorded volume that they lack is really missing.
        let mut volumes = controller.volume_list().await?;
        volumes.retain(|volume| is_lasting(volume) && !volume.job_type.is_empty() && apps.contains_key(&volume.app_id));
        let hosts = self.cluster.hosts().await?.into_iter().map(async |host| {
            let observed = tokio::time::timeout(QUERY_TIMEOUT, Self::observe_host(&host)).await.ok()?.ok()?;
            Some((host.id.to_string(), observed))
        });
        let hosts: BTreeMap<String, Host> = join_all(hosts).await.into_iter().flatten().collect();

        // A host that was set up again has its name, but not its volumes.
        for volume in &mut records.data.volumes {
            volume.is_destroyed |= hosts.get(&volume.host).is_some_and(|host| !host.has_volume(&volume.id));
        }

        let mut databases: Vec<Database> = Vec::new();
        for process in &processes {
            let Some(service) = &process.database else { continue };
            match databases.iter_mut().find(|database| database.service == *service) {
                // A deployment replaces the peers. One more than there can be keeps all other changes waiting.
                Some(database) => database.desired_peers += process.count + 1,
                None => {
                    let database = Database::observe(&self.cluster.discoverd, service, &process.kind).await?;
                    databases.push(Database { desired_peers: process.count, ..database });
                }
            }
        }
        let inventory = records.join();
        Ok(View { roster: self.roster().await?, hosts, apps, processes, volumes, databases, inventory })
    }

    async fn observe_host(host: &flynn_cluster_client::Host) -> Result<Host, ClientError> {
        let client = &host.client;
        // In this order: a copy is tagged before it is created, and a source before its job is stopped.
        let volumes = client.volumes().await?;
        let status = client.status().await?;
        let jobs = if status.draining { client.jobs(true).await? } else { BTreeMap::new() };
        Ok(Host {
            is_draining: status.draining,
            takes_jobs: !status.draining && !host.is_closed() && status.network.is_some(),
            tags: status.tags,
            memory_bytes: client.stats().await?.memory_total_bytes.try_into().unwrap_or(i64::MAX),
            jobs: jobs.values().filter(|active| !is_pooler(active)).map(job).collect(),
            volumes,
        })
    }
}

/// Whether the host drains, or takes part in the move of a volume.
fn is_busy(host: &flynn_cluster_client::Host) -> bool {
    host.is_draining() || host.tags().any(|(key, _)| key.starts_with(roster::MOVING_TAG_PREFIX))
}

/// A pooler has no data, and stays on a drained host for the jobs that will return.
fn is_pooler(active: &ActiveJob) -> bool {
    pooler::instance_of_job(&active.job.identity()).is_some()
}

pub(crate) fn job(active: &ActiveJob) -> Job {
    let job = &active.job;
    let kind = if job.meta(metadata::FORMATION) == "true" { job.meta(metadata::TYPE) } else { "" };
    Job {
        id: job.id.clone(),
        app: job.meta(metadata::APP).to_owned(),
        kind: kind.to_owned(),
        volumes: job.config.volumes.iter().map(|binding| binding.volume.clone()).collect(),
    }
}

fn processes_of(formation: &ExpandedFormation) -> Vec<Process> {
    let (Some(app), Some(release)) = (&formation.app, &formation.release) else { return Vec::new() };
    let process = |(kind, count): (&String, &i64)| {
        let process = release.processes.get(kind)?;
        let is_database = release.env.get("SIRENIA_PROCESS") == Some(kind) && !process.service.is_empty();
        let is_cache =
            is_database && InstanceName::of(app).is_some_and(|name| ResourceOptions::of_instance(name, release).cache);
        Some(Process {
            app: app.id.clone(),
            kind: kind.clone(),
            count: usize::try_from(*count).ok().filter(|count| *count > 0)?,
            is_omni: process.omni,
            database: (is_database && !is_cache).then(|| process.service.clone()),
            is_cache,
            tags: formation.tags.get(kind).cloned().unwrap_or_default(),
            memory_bytes: process.resources.limit(ResourceType::Memory).unwrap_or_default(),
            lender: release.meta.get(VOLUME_OWNER).cloned(),
        })
    };
    formation.processes.iter().filter_map(process).collect()
}
