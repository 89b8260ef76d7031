//! The state of a cluster on one screen. It needs no key of the hosts.

mod render;

use chrono::{DateTime, TimeDelta, Utc};
use flynn_controller_client::Client as Controller;
use flynn_types::discoverd::{Instance, MEMBERSHIP_SERVICE};
use flynn_types::error::with_causes;
use flynn_types::roster::Absence;
use futures_util::future::join_all;
use serde::Serialize;

use crate::cluster::QUERY_TIMEOUT;
use crate::database::{Database, POSTGRES};
use crate::{Cluster, LifecycleError, Outcome};

/// Automatic certificates are renewed earlier, so they appear only if that fails.
const CERTIFICATE_WARNING_DAYS: i64 = 14;
const BACKUP_WARNING_DAYS: i64 = 2;
const DISK_WARNING_PERCENT: u8 = 80;
const DISK_ALARM_PERCENT: u8 = 90;

#[derive(Clone, Debug, Default, Serialize)]
pub struct Report {
    /// Whether all components respond.
    pub healthy: bool,
    hosts: Vec<HostRow>,
    desired_peers: usize,
    peers: Vec<PeerRow>,
    /// Only those that end soon.
    certificates: Vec<CertificateRow>,
    last_backup: Option<DateTime<Utc>>,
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
struct PeerRow {
    host: String,
    role: &'static str,
    ready: bool,
    lag_bytes: Option<u64>,
}

#[derive(Clone, Debug, Serialize)]
struct CertificateRow {
    domain: String,
    expires_at: DateTime<Utc>,
}

#[derive(Clone, Debug, Serialize)]
struct Warning {
    problem: String,
    remedy: String,
}

impl Cluster {
    /// Fails only without discoverd. Other parts that do not respond become warnings.
    pub async fn report(&self) -> Result<Report, LifecycleError> {
        let mut report = Report::default();
        let hosts = self.registrations().await?.into_iter().map(|(id, instance)| self.host_row(id, instance));
        let records =
            async { tokio::time::timeout(QUERY_TIMEOUT, records(self.updates.controller().await.ok()?)).await.ok()? };
        let database = Database::observe(&self.discoverd, POSTGRES, POSTGRES);
        let (hosts, database, health, records) =
            tokio::join!(join_all(hosts), database, self.updates.check_health(), records);
        report.healthy = health.is_ok();
        if let Err(problem) = health {
            report.warn(problem, "flynn-host ps -a and flynn-host log show the reason");
        }
        report.add_hosts(hosts, &self.roster().await?);
        let update = self.updates.document().read().await?.and_then(|state| state.value.running().cloned());
        report.activities.extend(update.map(|update| format!("update to {}: {}", update.version, update.progress)));
        let membership = self.discoverd.document::<serde_json::Value>(MEMBERSHIP_SERVICE).read().await?;
        if membership.is_none_or(|policy| policy.value["has_secret"] != true) {
            let remedy = "update all hosts; each needs WireGuard or /dev/net/tun, and no --no-encryption";
            report.warn("traffic between hosts is not encrypted", remedy);
        }
        match database {
            Ok(database) => report.add_database(&database),
            Err(err) => {
                report.warn(format!("the database is unknown: {}", with_causes(&err)), "type flynn-host bootstrap")
            }
        }
        match records {
            Some((certificates, last_backup)) => report.add_records(certificates, last_backup, Utc::now()),
            None => report.warn("the controller does not list certificates and backups", "try again"),
        }
        Ok(report)
    }

    async fn host_row(&self, id: String, instance: Instance) -> HostRow {
        let status = tokio::time::timeout(QUERY_TIMEOUT, async { self.client(&instance.addr)?.status().await }).await;
        let status = status.ok().and_then(Result::ok);
        let state = match &status {
            None => "down",
            Some(status) if status.draining => "draining",
            Some(status) if status.network.is_none() => "joining",
            Some(_) => "active",
        };
        let disk_used_percent = instance.meta.get("disk-used").and_then(|percent| percent.parse().ok());
        HostRow { id, state, version: status.map(|status| status.version), disk_used_percent }
    }
}

/// Returns all certificates, and the time of the last backup if that succeeded.
async fn records(controller: Controller) -> Option<(Vec<CertificateRow>, Option<DateTime<Utc>>)> {
    let mut certificates = Vec::new();
    let mut add = |domain: &str, pem: &str| {
        certificates.extend(expiry(pem).map(|expires_at| CertificateRow { domain: domain.to_owned(), expires_at }))
    };
    for route in controller
        .routes()
        .await
        .ok()?
        .into_iter()
        .flatten()
        .filter(|route| route.managed_certificate_domain.is_empty())
    {
        add(&route.domain, &route.certificate.unwrap_or_default().cert);
    }
    let mut after = 0;
    loop {
        let page = controller.acme_records(after).await.ok()?;
        for record in page.records.iter().filter(|record| !record.deleted) {
            add(&record.certificate.domain, &record.certificate.cert);
        }
        after = page.revision;
        if !page.more {
            break;
        }
    }
    let backup = controller.last_backup().await.ok()?.filter(|backup| backup.error.is_empty());
    // `flynn cluster backup` writes its file without the controller, and leaves this note.
    let noted = controller.app("status").await.ok()?.and_then(|app| app.meta.get("last-backup")?.parse().ok());
    Some((certificates, backup.and_then(|backup| backup.completed_at?.0).max(noted)))
}

fn expiry(pem: &str) -> Option<DateTime<Utc>> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok()?;
    DateTime::from_timestamp(pem.parse_x509().ok()?.validity().not_after.timestamp(), 0)
}

impl Report {
    fn warn(&mut self, problem: impl Into<String>, remedy: impl Into<String>) {
        self.warnings.push(Warning { problem: problem.into(), remedy: remedy.into() });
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
        for HostRow { id, state, disk_used_percent, .. } in &hosts {
            if ["down", "lost"].contains(state) {
                self.warn(format!("{id} is {state}"), format!("start it, or type flynn-host remove --force {id}"));
            }
            if let Some(percent) = disk_used_percent.filter(|percent| *percent >= DISK_WARNING_PERCENT) {
                let when = if percent >= DISK_ALARM_PERCENT { "now" } else { "soon" };
                self.warn(
                    format!("the disk of {id} is {percent} % full"),
                    format!("enlarge it {when}, or type flynn-host volume gc"),
                );
            }
        }
        self.hosts = hosts;
        for (id, progress) in &roster.drains {
            match progress.outcome {
                Outcome::Running => self.activities.push(format!("drain of {id}: {}", progress.text)),
                Outcome::Done => {}
                Outcome::Blocked | Outcome::Failed => {
                    self.warn(&progress.text, format!("type flynn-host drain {id} again, or with --undo"))
                }
            }
        }
        self.activities.extend(roster.running_patch().map(|patch| format!("patch: {}", patch.progress.text)));
    }

    fn add_database(&mut self, database: &Database) {
        let newest = database.peers.iter().filter_map(|peer| peer.position).max().unwrap_or_default();
        self.desired_peers = database.desired_peers;
        for peer in &database.peers {
            let lag_bytes = peer.position.map(|position| newest - position);
            self.peers.push(PeerRow {
                host: peer.host.clone(),
                role: peer.role.as_str(),
                ready: peer.is_ready,
                lag_bytes,
            });
            if !peer.is_ready {
                self.activities.push(format!("the {} of {POSTGRES} on {} is catching up", peer.role, peer.host));
            }
        }
        if let Err(problem) = database.check_whole() {
            self.warn(
                problem,
                "start the missing host, or add a new one: it gets a peer once the old one is lost or removed",
            );
        }
        if database.is_singleton && self.hosts.iter().filter(|host| host.state == "active").count() >= 3 {
            self.warn(format!("{POSTGRES} has a single peer"), "type flynn cluster scale-out");
        }
    }

    fn add_records(
        &mut self,
        mut certificates: Vec<CertificateRow>,
        last_backup: Option<DateTime<Utc>>,
        now: DateTime<Utc>,
    ) {
        certificates.retain(|certificate| certificate.expires_at < now + TimeDelta::days(CERTIFICATE_WARNING_DAYS));
        certificates.sort_by(|a, b| (&a.domain, a.expires_at).cmp(&(&b.domain, b.expires_at)));
        certificates.dedup_by(|a, b| a.domain == b.domain);
        for CertificateRow { domain, expires_at } in &certificates {
            let problem = format!("the certificate of {domain} ends on {}", expires_at.date_naive());
            self.warn(
                problem,
                "replace it with flynn route update; for an automatic one, flynn -a router log has the reason",
            );
        }
        if last_backup.is_none_or(|at| at < now - TimeDelta::days(BACKUP_WARNING_DAYS)) {
            self.warn(
                format!("there is no backup from the last {BACKUP_WARNING_DAYS} days"),
                "type flynn cluster backup --file FILE",
            );
        }
        (self.certificates, self.last_backup) = (certificates, last_backup);
    }
}
