//! Writes the samples of one minute as gauges in Prometheus's text format. Pure.
//!
//! `prometheus-client` would change the output: it writes OpenMetrics, and does not escape the labels, which users choose.

use std::collections::BTreeMap;

use flynn_types::metrics::{Kind, Sample, SeriesSet, column};

/// A gauge's kind of series, its name, its column, and what to divide the column by.
const GAUGES: [(Kind, &str, usize, f64); 12] = [
    (Kind::Traffic, "app_requests_per_second", column::REQUESTS, 60.0),
    (Kind::Traffic, "app_errors_per_second", column::ERRORS, 60.0),
    (Kind::Process, "process_cpu_cores", column::CPU_MICROS, 60e6),
    (Kind::Process, "process_memory_bytes", column::JOB_MEMORY, 1.0),
    (Kind::Process, "process_memory_limit_bytes", column::JOB_MEMORY_LIMIT, 1.0),
    (Kind::Process, "process_restarts_per_minute", column::RESTARTS, 1.0),
    (Kind::Host, "host_load", column::LOAD_HUNDREDTHS, 100.0),
    (Kind::Host, "host_cores", column::CORES, 1.0),
    (Kind::Host, "host_memory_used_bytes", column::MEMORY_USED, 1.0),
    (Kind::Host, "host_memory_total_bytes", column::MEMORY_TOTAL, 1.0),
    (Kind::Host, "host_disk_used_bytes", column::DISK_USED, 1.0),
    (Kind::Host, "host_disk_total_bytes", column::DISK_TOTAL, 1.0),
];

/// `names` has the apps to show, by id. Its entry for the empty id stands for the hosts.
pub(crate) fn render(series: &SeriesSet, names: &BTreeMap<String, String>, missing_hosts: usize) -> String {
    // The format wants the lines of a gauge together.
    let mut gauges = BTreeMap::from([("metrics_missing_hosts", vec![(String::new(), missing_hosts as f64)])]);
    for (key, points) in &series.0 {
        let Some((app, sample)) = names.get(&key.app).zip(points.values().next()) else { continue };
        let labels = match key.kind {
            Kind::Traffic => label("app", app),
            Kind::Process => format!("{},{}", label("app", app), label("type", &key.name)),
            Kind::Host => label("host", &key.name),
        };

        for (_, name, column, divisor) in GAUGES.into_iter().filter(|(kind, ..)| *kind == key.kind) {
            gauges.entry(name).or_default().push((labels.clone(), sample.get(column) as f64 / divisor));
        }
        if key.kind == Kind::Traffic {
            gauges.entry("app_latency_seconds").or_default().extend(latencies(&labels, sample));
        }
    }

    let mut text = String::new();
    for (name, lines) in gauges {
        text += &format!("# TYPE flynn_{name} gauge\n");
        text.extend(lines.iter().map(|(labels, value)| format!("flynn_{name}{{{labels}}} {value}\n")));
    }
    text
}

fn latencies(labels: &str, sample: &Sample) -> impl Iterator<Item = (String, f64)> {
    [50, 95, 99].into_iter().filter_map(move |percentile| {
        Some((
            format!("{labels},percentile=\"{percentile}\""),
            sample.latency_ms(f64::from(percentile) / 100.0)? / 1000.0,
        ))
    })
}

fn label(name: &str, value: &str) -> String {
    format!("{name}=\"{}\"", value.replace('\\', r"\\").replace('"', r#"\""#).replace('\n', r"\n"))
}

#[cfg(test)]
mod tests {
    use flynn_types::metrics::SeriesKey;

    use super::*;

    #[test]
    fn a_scraper_gets_only_its_own_apps_and_their_names_stay_text() {
        let mut series = SeriesSet::default();
        for (app, kind) in [("1", Kind::Process), ("2", Kind::Traffic), ("", Kind::Host)] {
            let key = SeriesKey { app: app.into(), kind, name: "a\"\n".into() };
            series.add(&key, [(&0, &Sample::of([(column::CPU_MICROS, 30_000_000)]))], 60);
        }

        let text = render(&series, &BTreeMap::from([("1".into(), "shop".into())]), 0);

        assert!(text.contains(r#"flynn_process_cpu_cores{app="shop",type="a\"\n"} 0.5"#), "{text}");
        assert!(!text.contains("flynn_app_") && !text.contains("flynn_host_"), "{text}");
    }
}
