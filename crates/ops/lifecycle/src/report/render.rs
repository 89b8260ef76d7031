//! The report as text.

use std::fmt::{self, Display};

use super::Report;

fn or_dash(value: Option<impl Display>, unit: &str) -> String {
    value.map_or_else(|| "-".to_owned(), |value| format!("{value}{unit}"))
}

impl Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = match (self.healthy, self.warnings.is_empty()) {
            (false, _) => "is unhealthy",
            (true, false) => "works, and needs attention",
            (true, true) => "is healthy",
        };
        writeln!(f, "The cluster {verdict}.\n")?;
        let width = self.hosts.iter().map(|host| host.id.len()).max().unwrap_or_default().max("POSTGRES".len());
        writeln!(f, "{:width$}  {:8}  {:12}  DISK", "HOST", "STATE", "VERSION")?;
        for host in &self.hosts {
            let (version, disk) = (or_dash(host.version.as_ref(), ""), or_dash(host.disk_used_percent, " %"));
            writeln!(f, "{:width$}  {:8}  {version:12}  {disk}", host.id, host.state)?;
        }
        writeln!(f, "\n{:width$}  {:8}  LAG", "POSTGRES", "ROLE")?;
        for peer in &self.peers {
            writeln!(f, "{:width$}  {:8}  {}", peer.host, peer.role, or_dash(peer.lag_bytes, " bytes"))?;
        }
        writeln!(f, "\nLast backup: {}", or_dash(self.last_backup.map(|at| at.format("%Y-%m-%d %H:%M")), " UTC"))?;
        if let Some(at) = self.last_good_backup {
            writeln!(f, "Last proven backup: {} UTC", at.format("%Y-%m-%d %H:%M"))?;
        }
        if self.backups_stay_on_hosts {
            writeln!(
                f,
                "Scheduled backups stay on the hosts, so they do not protect against losing the servers. See flynn help backup."
            )?;
        }
        if let Some(until) = self.release_signed_until {
            writeln!(f, "Release signed until: {}", until.date_naive())?;
        }
        self.write_tasks(f)?;
        self.activities.iter().try_for_each(|activity| writeln!(f, "Under way: {activity}"))?;
        self.warnings.iter().try_for_each(|it| writeln!(f, "warning: {}\n  to fix it: {}", it.problem, it.remedy))
    }
}

#[cfg(test)]
mod tests {
    use chrono::{DateTime, TimeDelta};

    use super::super::records::{CertificateSource, Records};
    use super::super::{CertificateRow, HostRow};
    use super::*;

    #[test]
    fn only_a_cluster_that_is_old_enough_and_has_no_schedule_is_told_to_make_a_backup() {
        let now = DateTime::UNIX_EPOCH + TimeDelta::days(10);
        for (age, is_scheduled, warns) in [
            (TimeDelta::minutes(3), true, false),
            (TimeDelta::minutes(3), false, false),
            (TimeDelta::days(3), true, false),
            (TimeDelta::days(3), false, true),
        ] {
            let next_at = is_scheduled.then(|| now.into());
            let stored_backups = Some(flynn_types::backup::BackupOverview { next_at, ..Default::default() });
            let mut report = Report::default();

            report.add_records(Records { created_at: Some(now - age), stored_backups, ..Records::default() }, now);

            assert_eq!(report.to_string().contains("flynn cluster backup"), warns, "{age} {is_scheduled}");
        }
    }

    #[test]
    fn an_operator_is_warned_of_disks_certificates_and_backups() {
        let (mut report, now) = (Report { healthy: true, ..Report::default() }, DateTime::UNIX_EPOCH);
        let host = |id: &str, percent| HostRow {
            id: id.into(),
            state: "active",
            version: None,
            disk_used_percent: Some(percent),
        };
        report.add_hosts(vec![host("a", 79), host("b", 80), host("c", 90)], &crate::Roster::default());
        report.warn_of_hosts(true);

        let certificate = |domain: &str, days| {
            (
                CertificateRow { domain: domain.into(), expires_at: now + TimeDelta::days(days) },
                CertificateSource::Cluster,
            )
        };
        let records = Records {
            certificates: vec![certificate("soon\".test", 3), certificate("later.test", 60)],
            last_backup: Some(now - TimeDelta::days(3)),
            ..Records::default()
        };
        report.add_records(records, now);

        let text = report.to_string();
        let expected =
            ["b is 80 % full\n  to fix it: enlarge it soon", "enlarge it now", "ends on 1970-01-04", "no backup"];
        assert!(report.warnings.len() == 4 && expected.iter().all(|part| text.contains(part)), "{text}");
        assert!(report.metrics().contains(r#"_seconds{domain="soon\".test"} 259200"#));
    }
}
