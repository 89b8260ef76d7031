//! The state of a cluster on one screen. It needs no key of the hosts.

mod advice;
mod metrics;
mod records;
mod render;
mod servers;
mod sinks;
mod tasks;

use chrono::{DateTime, Utc};
use flynn_cluster_client::Host;
use flynn_membership::Policy;
use flynn_sirenia_client::Client as PeerClient;
use flynn_types::database::DatabaseUsage;
use flynn_types::engine::{DATABASES, Directory};
use flynn_types::error::with_causes;
use flynn_types::notification::Topic;
use flynn_types::report::{PeerReport, Warning};
use flynn_types::roster::Absence;
use futures_util::future::join_all;
use serde::Serialize;

use crate::database::{Database, POSTGRES};
use crate::lifecycle::QUERY_TIMEOUT;
use crate::{Lifecycle, LifecycleError};
use records::Records;
use tasks::TaskRow;

const ROUTER_SERVICE: &str = "router-http";

/// The controller reads its JSON as a `flynn_types::report::ClusterReport`.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Report {
    /// Whether all components respond.
    pub healthy: bool,
    is_complete: bool,
    hosts: Vec<HostRow>,
    desired_peers: usize,
    peers: Vec<PeerReport>,
    /// Only those that end soon.
    certificates: Vec<CertificateRow>,
    last_backup: Option<DateTime<Utc>>,
    /// The last one that the cluster has stored and proven.
    last_good_backup: Option<DateTime<Utc>>,
    /// The databases and volumes whose last copy is not good.
    failed_backup_copies: u32,
    backups_stay_on_hosts: bool,
    /// After this time, no new server can be installed from the bundle that the hosts last saw.
    release_signed_until: Option<DateTime<Utc>>,
    /// The controller's background tasks. Empty while no controller answers, or all are of an earlier version.
    tasks: Vec<TaskRow>,
    /// Drains, patches and updates.
    activities: Vec<String>,
    warnings: Vec<Warning>,
}

#[derive(Clone, Debug, Serialize)]
struct HostRow {
    id: String,
    state: &'static str,
    version: Option<String>,
    disk_used_percent: Option<u8>,
}

#[derive(Clone, Debug, Serialize)]
struct CertificateRow {
    domain: String,
    expires_at: DateTime<Utc>,
}

impl Lifecycle {
    /// Fails only without discoverd. Other parts that do not respond become warnings.
    pub async fn report(&self) -> Result<Report, LifecycleError> {
        let registered = self.cluster.hosts().await?;
        let records = async {
            tokio::time::timeout(QUERY_TIMEOUT, Records::read(self.cluster.controller().await.ok()?)).await.ok()?
        };
        let database = Database::observe(&self.cluster.discoverd, POSTGRES, POSTGRES);
        let (hosts, database, health, records, usages, releases, tasks, sinks) = tokio::join!(
            join_all(registered.iter().map(Self::host_row)),
            database,
            self.cluster.check_health(),
            records,
            self.usages(),
            self.cluster.releases(),
            tasks::read(&self.cluster.discoverd),
            sinks::warnings(&registered)
        );

        let mut report = Report { healthy: health.is_ok(), ..Report::default() };
        let roster = self.roster().await?;
        report.add_hosts(hosts, &roster);
        if let Ok(database) = &database {
            report.add_peers(database);
        }

        // No other advice can be followed without a majority. The controller may still answer, from a primary on this host.
        // The retries outlast an election.
        let discoverd = self.cluster.discoverd.clone().with_retry_timeout(QUERY_TIMEOUT);
        if report.absent_hosts().next().is_some()
            && !discoverd.raft_leader().await.is_ok_and(|leader| !leader.is_empty())
        {
            report.healthy = false;
            report.warn_of_lost_majority();
            return Ok(report);
        }

        if let Err(problem) = health {
            report.warn(problem, "flynn-host ps -a and flynn-host log show the reason");
        }
        report.warn_of_hosts(records.is_some());
        report.add_drains(&roster);
        let update = self.cluster.running_update().await?;
        report.activities.extend(update.map(|update| format!("update to {}: {}", update.version, update.progress)));
        report.warn_of_membership(&Policy::read(&self.cluster.discoverd).await?);
        report.warn_of_doubtful_addresses(&self.cluster.discoverd.instances(ROUTER_SERVICE).await.unwrap_or_default());

        match database {
            Ok(database) => report.warn_of_database(&database),
            Err(err) => {
                report.warn(format!("the database is unknown: {}", with_causes(&err)), "type flynn-host bootstrap")
            }
        }
        let servers = self.database_servers().await?;
        let mut instances = Vec::new();
        for (service, kind) in &servers[1..] {
            instances.push(Database::observe(&self.cluster.discoverd, service, kind));
        }
        for instance in join_all(instances).await.into_iter().flatten() {
            report.warn_of_instance(&instance);
        }
        report.warn_of_limits(&usages.unwrap_or_default());
        match records {
            Some(mut records) => {
                records.omit_jobs_of_removed_hosts(&roster.absences);
                report.add_records(records, Utc::now());
            }
            None => report.warn_of_controller(),
        }
        report.add_tasks(tasks, Utc::now());

        // Only a host may ask for the sinks and the releases, so the status page does without them.
        report.warnings.extend(sinks);
        report.release_signed_until = releases?.into_values().flatten().filter_map(|host| host.signed_until).max();
        report.warn_of_release(Utc::now());
        Ok(report)
    }

    /// Only PostgreSQL's peers list the usage of all their tenants.
    async fn usages(&self) -> Option<Vec<DatabaseUsage>> {
        let directory = self.cluster.discoverd.document::<Directory>(DATABASES).read().await.ok()?;
        let apps = directory.map(|revision| revision.value.apps).unwrap_or_default();
        let mut queries = Vec::new();
        for (service, kind) in self.database_servers().await.ok()? {
            if kind == POSTGRES {
                queries.push(self.usages_in(service));
            }
        }

        let mut usages: Vec<_> = join_all(queries).await.into_iter().flatten().flatten().collect();
        for usage in &mut usages {
            usage.apps.extend(apps.get(&usage.role).cloned());
        }
        Some(usages)
    }

    async fn usages_in(&self, service: String) -> Option<Vec<DatabaseUsage>> {
        let primary = PeerClient::of(&self.cluster.discoverd.leader(&service).await.ok()??).ok()?;
        tokio::time::timeout(QUERY_TIMEOUT, primary.usages()).await.ok()?.ok()
    }

    async fn host_row(host: &Host) -> HostRow {
        let id = host.id.to_string();
        let status = tokio::time::timeout(QUERY_TIMEOUT, host.client.status()).await;
        let status = status.ok().and_then(Result::ok);
        let state = match &status {
            None => "down",
            Some(status) if status.draining => "draining",
            Some(status) if status.network.is_none() => "joining",
            Some(_) => "active",
        };
        let disk_used_percent = host.meta.get("disk-used").and_then(|percent| percent.parse().ok());
        HostRow { id, state, version: status.map(|status| status.version), disk_used_percent }
    }
}

impl Report {
    fn warn(&mut self, problem: impl Into<String>, remedy: impl Into<String>) {
        self.warnings.push(Warning { problem: problem.into(), remedy: remedy.into(), ..Warning::default() });
    }

    /// Adds a warning that notifications report as well.
    fn alert(&mut self, topic: Topic, subject: &str, problem: String, remedy: impl Into<String>) {
        self.warnings.push(Warning { problem, remedy: remedy.into(), topic: Some(topic), subject: subject.to_owned() });
    }

    fn add_hosts(&mut self, mut hosts: Vec<HostRow>, roster: &crate::Roster) {
        hosts.retain(|host| !roster.absences.absent.contains_key(&host.id));
        for (id, absence) in &roster.absences.absent {
            let state = match absence {
                Absence::Down => "down",
                Absence::Lost => "lost",
                Absence::Removing | Absence::Removed => "removed",
            };
            hosts.push(HostRow { id: id.clone(), state, version: None, disk_used_percent: None });
        }
        self.hosts = hosts;
    }

    fn add_peers(&mut self, database: &Database) {
        self.desired_peers = database.desired_peers;
        self.peers = database.peer_reports();
    }
}
