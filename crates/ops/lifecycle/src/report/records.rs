//! The part of the report that only the controller knows.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use flynn_catalogue::Component;
use flynn_controller_client::Client as Controller;
use flynn_types::controller::{App, JobState};
use flynn_types::report::Warning;
use flynn_types::roster::Absences;
use flynn_types::setup::covering_wildcard;

use super::CertificateRow;

/// Parts of the scheduler's reasons for jobs that are about to start.
const PASSING_REASONS: [&str; 6] = [
    "was asked to start it",
    "is starting many jobs",
    "has just taken over",
    "is moving to",
    "is in use until",
    "a job of another release",
];

#[derive(Default)]
pub(super) struct Records {
    pub(super) certificates: Vec<(CertificateRow, CertificateSource)>,
    /// When the cluster was bootstrapped. It cannot have missed a backup before that.
    pub(super) created_at: Option<DateTime<Utc>>,
    /// `None` if the last backup failed.
    pub(super) last_backup: Option<DateTime<Utc>>,
    /// `None` while the controller is of an earlier version.
    pub(super) stored_backups: Option<flynn_types::backup::BackupOverview>,
    /// The reason why a job does not run, by the name of its app and its process type.
    pub(super) waiting_jobs: BTreeMap<(String, String), String>,
    /// The names of the apps that a restore is switching, or was switching when it was interrupted.
    pub(super) half_restored_apps: Vec<String>,
    /// The access that an updated cluster keeps, and that a new one would refuse.
    pub(super) inherited_access: Vec<Warning>,
}

/// Each source has its own command to replace a certificate.
pub(super) enum CertificateSource {
    Cluster,
    Route { app: String, id: String },
    Automatic,
}

impl Records {
    pub(super) async fn read(controller: Controller) -> Option<Self> {
        let apps: BTreeMap<_, _> = controller.apps().await.ok()?.into_iter().map(|app| (app.id.clone(), app)).collect();
        let mut records = Self::default();
        records.read_certificates(&controller, &apps).await?;

        let half_restored = apps.values().filter(|app| app.is_half_restored());
        records.half_restored_apps = half_restored.map(|app| app.name.clone()).collect();

        records.created_at = apps.values().filter_map(|app| app.created_at?.0).min();

        // `flynn cluster backup` writes its file without the controller, and leaves a note.
        let backup = controller.last_backup().await.ok()?.filter(|backup| backup.error.is_empty());
        let noted =
            apps.values().find(|app| app.name == "status").and_then(|app| app.meta.get("last-backup")?.parse().ok());
        records.last_backup = backup.and_then(|backup| backup.completed_at?.0).max(noted);
        records.stored_backups = controller.backups().await.ok()?;
        // A controller of an earlier version refuses the request, or does not know it.
        records.inherited_access = controller.access_warnings().await.unwrap_or_default();

        for job in controller.active_jobs().await.ok()?.unwrap_or_default() {
            if matches!(job.state, Some(JobState::Pending | JobState::Blocked))
                && let Some(reason) = job.host_error
                && !PASSING_REASONS.iter().any(|passing| reason.contains(passing))
                && let Some(app) = apps.get(&job.app_id)
            {
                records.waiting_jobs.insert((app.name.clone(), job.kind), reason);
            }
        }
        Some(records)
    }

    async fn read_certificates(&mut self, controller: &Controller, apps: &BTreeMap<String, App>) -> Option<()> {
        let automatic = automatic_certificates(controller).await?;
        for route in controller.routes().await.ok()?.into_iter().flatten() {
            let app = route.parent_ref.rsplit('/').next().and_then(|id| apps.get(id));
            let Some(app) = app.filter(|_| !is_issued(&route.managed_certificate_domain, &automatic)) else { continue };
            let source = match Component::of(app) {
                _ if !route.managed_certificate_domain.is_empty() => CertificateSource::Automatic,
                Some(_) => CertificateSource::Cluster,
                None => CertificateSource::Route { app: app.name.clone(), id: route.id },
            };
            self.add_certificate(&route.domain, &route.certificate.unwrap_or_default().cert, source);
        }

        for (domain, pem) in &automatic {
            self.add_certificate(domain, pem, CertificateSource::Automatic);
        }
        Some(())
    }

    /// Omits the jobs that wait for a volume on a removed host, because the cluster gives those volumes up by itself.
    ///
    /// That of a database's peer stays until there is a host for a new peer. The warning about the database says so.
    pub(super) fn omit_jobs_of_removed_hosts(&mut self, absences: &Absences) {
        let removed: Vec<_> = absences.gone().filter(|host| absences.is_removed(host)).collect();
        self.waiting_jobs.retain(|_, reason| !removed.iter().any(|host| reason.contains(&format!(" is on {host},"))));
    }

    fn add_certificate(&mut self, domain: &str, pem: &str, source: CertificateSource) {
        if let Some(expires_at) = expiry(pem) {
            self.certificates.push((CertificateRow { domain: domain.to_owned(), expires_at }, source));
        }
    }
}

/// Returns the automatic certificates that have been issued, by their domains.
async fn automatic_certificates(controller: &Controller) -> Option<BTreeMap<String, String>> {
    let mut certificates = BTreeMap::new();
    let mut after = 0;
    loop {
        let page = controller.acme_records(after).await.ok()?;
        let issued = page.records.into_iter().filter(|record| !record.deleted && !record.certificate.cert.is_empty());
        certificates.extend(issued.map(|record| (record.certificate.domain, record.certificate.cert)));
        if !page.more {
            return Some(certificates);
        }
        after = page.revision;
    }
}

/// Whether an automatic certificate covers a route's managed domain. Until then, the router serves the route's own one.
fn is_issued(managed_domain: &str, automatic: &BTreeMap<String, String>) -> bool {
    let domain = managed_domain.trim_end_matches('.').to_ascii_lowercase();
    automatic.contains_key(&domain) || covering_wildcard(&domain).is_some_and(|name| automatic.contains_key(&name))
}

fn expiry(pem: &str) -> Option<DateTime<Utc>> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok()?;
    DateTime::from_timestamp(pem.parse_x509().ok()?.validity().not_after.timestamp(), 0)
}

#[cfg(test)]
mod tests {
    use flynn_types::roster::Absence;

    use super::*;

    #[test]
    fn an_uploaded_certificate_is_watched_until_the_first_automatic_one_arrives() {
        let automatic = BTreeMap::from(["a.org", "*.b.org"].map(|domain| (domain.to_owned(), "PEM".to_owned())));

        for (domain, expected) in [("A.org.", true), ("www.b.org", true), ("www.a.org", false), ("", false)] {
            assert_eq!(is_issued(domain, &automatic), expected, "{domain}");
        }
    }

    #[test]
    fn an_operator_who_has_removed_a_host_is_not_asked_to_decommission_its_volumes() {
        let mut records = Records::default();
        for (app, host) in [("postgres", "host1"), ("shop", "host10")] {
            let reason = format!("its volume v is on {host}, which is not in the cluster");
            records.waiting_jobs.insert((app.to_owned(), app.to_owned()), reason);
        }
        let mut absences = Absences::default();
        absences.absent.extend([("host1".to_owned(), Absence::Removed), ("host10".to_owned(), Absence::Lost)]);

        records.omit_jobs_of_removed_hosts(&absences);

        assert_eq!(Vec::from_iter(records.waiting_jobs.keys().map(|(app, _)| app)), ["shop"]);
    }
}
