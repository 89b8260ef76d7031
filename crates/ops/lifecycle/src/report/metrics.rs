//! The report in the text format of Prometheus.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use super::Report;

/// Writes the gauges of one report, in the order of its rows.
#[derive(Debug)]
struct Gauges(Report);

impl Report {
    pub fn metrics(&self) -> String {
        let mut registry = Registry::with_prefix("flynn");
        registry.register_collector(Box::new(Gauges(self.clone())));

        // Without OpenMetrics' closing line, gauges read the same in version 0.0.4, which the status service announces.
        let mut output = String::new();
        let _ = text::encode_registry(&mut output, &registry); // writing to a string cannot fail
        output
    }
}

impl Collector for Gauges {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let report = &self.0;
        gauge(&mut encoder, "healthy", "1 if all components respond.")?.encode_gauge(&u32::from(report.healthy))?;
        encode_hosts(&mut encoder, report)?;
        encode_peers(&mut encoder, report)?;

        let help = "The end of each certificate that ends soon.";
        let mut ends = gauge(&mut encoder, "certificate_expiry_timestamp_seconds", help)?;
        for certificate in &report.certificates {
            let labels = [("domain", certificate.domain.as_str())];
            ends.encode_family(&labels)?.encode_gauge(&certificate.expires_at.timestamp())?;
        }

        let help = "The databases and volumes whose last copy is not good.";
        gauge(&mut encoder, "failed_backup_copies", help)?.encode_gauge(&report.failed_backup_copies)?;

        let help = "0 if there is none, or the last one failed.";
        let last_backup = report.last_backup.map_or(0, |at| at.timestamp());
        gauge(&mut encoder, "last_backup_timestamp_seconds", help)?.encode_gauge(&last_backup)
    }
}

fn encode_hosts(encoder: &mut DescriptorEncoder<'_>, report: &Report) -> fmt::Result {
    let mut states = gauge(encoder, "host_info", "The state and version of each host.")?;
    for host in &report.hosts {
        let version = host.version.as_deref().unwrap_or_default();
        let labels = [("host", host.id.as_str()), ("state", host.state), ("version", version)];
        states.encode_family(&labels)?.encode_gauge(&1_u32)?;
    }

    let mut disks = gauge(encoder, "host_disk_used_ratio", "The used share of a host's fullest disk.")?;
    for host in &report.hosts {
        let Some(percent) = host.disk_used_percent else { continue };
        let ratio = f64::from(percent) / 100.0;
        disks.encode_family(&[("host", host.id.as_str())])?.encode_gauge(&ratio)?;
    }
    Ok(())
}

fn encode_peers(encoder: &mut DescriptorEncoder<'_>, report: &Report) -> fmt::Result {
    let ready = report.peers.iter().filter(|peer| peer.ready).count();
    gauge(encoder, "postgres_ready_peers", "Peers that have caught up.")?.encode_gauge(&ready)?;
    gauge(encoder, "postgres_desired_peers", "Peers that a whole cluster has.")?.encode_gauge(&report.desired_peers)?;

    let mut lags = gauge(encoder, "postgres_lag_bytes", "How far a peer's log is behind the newest.")?;
    for peer in &report.peers {
        let Some(lag_bytes) = peer.lag_bytes else { continue };
        let labels = [("host", peer.host.as_str()), ("role", peer.role.as_str())];
        lags.encode_family(&labels)?.encode_gauge(&lag_bytes)?;
    }
    Ok(())
}

/// Writes the help and the type of a gauge, and returns the encoder of its samples.
fn gauge<'a>(
    encoder: &'a mut DescriptorEncoder<'_>,
    name: &'a str,
    help: &str,
) -> Result<MetricEncoder<'a>, fmt::Error> {
    encoder.encode_descriptor(name, help, None, MetricType::Gauge)
}

#[cfg(test)]
mod tests {
    use super::super::HostRow;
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
    fn the_text_is_that_of_version_0_0_4() {
        let host = HostRow { id: "a".into(), state: "active", version: None, disk_used_percent: Some(79) };
        let metrics = Report { healthy: true, hosts: vec![host], ..Report::default() }.metrics();

        let start = r#"# HELP flynn_healthy 1 if all components respond.
# TYPE flynn_healthy gauge
flynn_healthy 1
# HELP flynn_host_info The state and version of each host.
# TYPE flynn_host_info gauge
flynn_host_info{host="a",state="active",version=""} 1
# HELP flynn_host_disk_used_ratio The used share of a host's fullest disk.
# TYPE flynn_host_disk_used_ratio gauge
flynn_host_disk_used_ratio{host="a"} 0.79
"#;
        assert!(metrics.starts_with(start), "{metrics}");
        assert!(metrics.ends_with("\nflynn_last_backup_timestamp_seconds 0\n"), "{metrics}");
    }
}
