//! The report as text, and in the text format of Prometheus.

use std::fmt::{self, Display, Write as _};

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

/// The labels and the value of a time series.
type Sample = (String, String);

fn sample(labels: &[(&str, &str)], value: impl Display) -> Sample {
    let escape = |text: &str| text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    let labels: Vec<_> = labels.iter().map(|(name, text)| format!("{name}=\"{}\"", escape(text))).collect();
    (if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) }, value.to_string())
}

impl Report {
    pub fn metrics(&self) -> String {
        let mut text = String::new();
        let mut gauge = |name: &str, help: &str, samples: Vec<Sample>| {
            // Writing to a string cannot fail.
            let _ = writeln!(text, "# HELP flynn_{name} {help}\n# TYPE flynn_{name} gauge");
            let _ = samples.iter().try_for_each(|(labels, value)| writeln!(text, "flynn_{name}{labels} {value}"));
        };
        gauge("healthy", "1 if all components respond.", vec![sample(&[], u8::from(self.healthy))]);
        let states = self.hosts.iter().map(|host| {
            sample(
                &[("host", &host.id), ("state", host.state), ("version", host.version.as_deref().unwrap_or_default())],
                1,
            )
        });
        gauge("host_info", "The state and version of each host.", states.collect());
        let disks = self
            .hosts
            .iter()
            .filter_map(|host| Some(sample(&[("host", &host.id)], f64::from(host.disk_used_percent?) / 100.0)));
        gauge("host_disk_used_ratio", "The used share of a host's fullest disk.", disks.collect());
        let ready = self.peers.iter().filter(|peer| peer.ready).count();
        gauge("postgres_ready_peers", "Peers that have caught up.", vec![sample(&[], ready)]);
        gauge("postgres_desired_peers", "Peers that a whole cluster has.", vec![sample(&[], self.desired_peers)]);
        let lags = self
            .peers
            .iter()
            .filter_map(|peer| Some(sample(&[("host", &peer.host), ("role", peer.role)], peer.lag_bytes?)));
        gauge("postgres_lag_bytes", "How far a peer's log is behind the newest.", lags.collect());
        let ends = self.certificates.iter().map(|it| sample(&[("domain", &it.domain)], it.expires_at.timestamp()));
        gauge("certificate_expiry_timestamp_seconds", "The end of each certificate that ends soon.", ends.collect());
        let backup = self.last_backup.map_or(0, |at| at.timestamp());
        gauge(
            "last_backup_timestamp_seconds",
            "0 if there is none, or the last one failed.",
            vec![sample(&[], backup)],
        );
        text
    }
}

#[cfg(test)]
mod tests {
    use chrono::{DateTime, TimeDelta};

    use super::super::records::{CertificateSource, Records};
    use super::super::{CertificateRow, HostRow};
    use super::*;

    const ALERTS: &str = include_str!("../../../../../packaging/prometheus-alerts.yml");

    #[test]
    fn the_alert_rules_use_only_metrics_that_exist() {
        let metrics = Report::default().metrics();
        let words = ALERTS.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
        let names: Vec<_> = words.filter(|word| word.starts_with("flynn_")).collect();
        assert!(names.len() > 5 && names.iter().all(|name| metrics.contains(&format!("# TYPE {name} "))), "{names:?}");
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
