//! Chooses the steps of a chart, and computes its values from samples. Pure.

use std::collections::BTreeMap;

use flynn_store::{Result, invalid};
use flynn_types::metrics::{
    AppMetrics, ClusterMetrics, HostMetrics, Kind, MetricsQuery, Points, ProcessMetrics, SAMPLE_SECONDS, Sample,
    SeriesQuery, SeriesSet, Values, column,
};

const DAY: i64 = 86_400;
/// How long hosts keep single minutes, and steps of ten minutes.
const MINUTES_KEPT: i64 = 2 * DAY;
const HISTORY_KEPT: i64 = 35 * DAY;
const STEPS_IN_MINUTES: [i64; 11] = [1, 2, 5, 10, 20, 30, 60, 180, 360, 720, 1440];
const DEFAULT_POINTS: u32 = 300;
const MAX_POINTS: u32 = 1500;

/// The times of a chart, in seconds since 1970.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Axis {
    first: i64,
    last: i64,
    step: i64,
    /// The time of the hosts' newest sample.
    measured_until: i64,
}

impl Axis {
    pub(crate) fn of(query: &MetricsQuery, now: i64) -> Result<Self> {
        let [since, until] = [query.since, query.until].map(|time| Some(time?.0?.timestamp()));
        let until = until.unwrap_or(now).min(now);
        let since = since.unwrap_or(until - 3600).max(now - HISTORY_KEPT);
        if since >= until {
            return Err(invalid("since", "must be before `until`, and both must be within the last 35 days"));
        }

        let points = i64::from(query.points.unwrap_or(DEFAULT_POINTS).clamp(1, MAX_POINTS));
        let finest = if since < now - MINUTES_KEPT { 600 } else { 60 };
        // A client's "an hour ago" is a moment longer by the time it arrives.
        let min_step = ((until - since - 59).max(0) + points - 1) / points;
        let step = STEPS_IN_MINUTES
            .map(|minutes| minutes * 60)
            .into_iter()
            .find(|step| *step >= min_step.max(finest))
            .unwrap_or((min_step + DAY - 1) / DAY * DAY);
        let count = ((until - since + step - 1) / step).min(points);
        Ok(Self { measured_until: now - now % SAMPLE_SECONDS, ..Self::ending_at(until, step, count) })
    }

    /// The last step is the one with the newest sample before `until`.
    pub(crate) fn ending_at(until: i64, step: i64, count: i64) -> Self {
        let measured_until = until - until % SAMPLE_SECONDS;
        let last = (measured_until - 1) / step * step;
        Self { first: last - (count - 1) * step, last, step, measured_until }
    }

    pub(crate) fn query(self, app: Option<&str>) -> SeriesQuery {
        SeriesQuery {
            app: app.map(str::to_owned),
            kind: None,
            since: self.first,
            until: self.last + self.step,
            step: self.step,
        }
    }

    pub(crate) fn times(self) -> impl Iterator<Item = i64> {
        (self.first..=self.last).step_by(self.step as usize)
    }

    pub(crate) fn app(self, series: &SeriesSet, missing_hosts: Vec<String>) -> AppMetrics {
        let mut traffic = &Points::new();
        let mut processes = BTreeMap::new();
        for (key, points) in &series.0 {
            if key.kind == Kind::Traffic {
                traffic = points;
            } else {
                processes.insert(key.name.clone(), self.process(points));
            }
        }

        let [requests, errors] = [column::REQUESTS, column::ERRORS].map(|column| self.counts(traffic, column));
        let [latency_p50_ms, latency_p95_ms, latency_p99_ms] =
            [0.5, 0.95, 0.99].map(|share| self.values(traffic, |_, sample| sample.latency_ms(share)));
        let (times, step_seconds) = (self.times().collect(), self.step);
        AppMetrics {
            times,
            step_seconds,
            requests,
            errors,
            latency_p50_ms,
            latency_p95_ms,
            latency_p99_ms,
            processes,
            missing_hosts,
        }
    }

    /// Returns the mean number of jobs in each step, by process type.
    pub(crate) fn jobs(self, series: &SeriesSet) -> BTreeMap<String, Values> {
        let mut jobs = BTreeMap::new();
        for (key, points) in series.0.iter().filter(|(key, _)| key.kind == Kind::Process) {
            let means = self.values(points, |time, sample| {
                Some(sample.get(column::JOB_SAMPLES) as f64 * SAMPLE_SECONDS as f64 / self.measured_seconds(time))
            });
            jobs.insert(key.name.clone(), means.into_iter().map(|mean| mean.or(Some(0.0))).collect());
        }
        jobs
    }

    /// The last step may not be over yet.
    fn measured_seconds(self, time: i64) -> f64 {
        (self.measured_until - time).clamp(SAMPLE_SECONDS, self.step) as f64
    }

    fn process(self, points: &Points) -> ProcessMetrics {
        ProcessMetrics {
            cpu_percent: self.values(points, |time, sample| {
                Some(sample.get(column::CPU_MICROS) as f64 / 1e4 / self.measured_seconds(time))
            }),
            memory_bytes: self.peaks(points, column::JOB_MEMORY),
            memory_limit_bytes: self.peaks(points, column::JOB_MEMORY_LIMIT),
            restarts: self.counts(points, column::RESTARTS),
        }
    }

    pub(crate) fn cluster(self, series: &SeriesSet, missing_hosts: Vec<String>) -> ClusterMetrics {
        let hosts = series.0.iter().map(|(key, points)| (key.name.clone(), self.host(points))).collect();
        ClusterMetrics { times: self.times().collect(), step_seconds: self.step, hosts, missing_hosts }
    }

    fn host(self, points: &Points) -> HostMetrics {
        HostMetrics {
            load: self.values(points, |_, sample| Some(sample.get(column::LOAD_HUNDREDTHS) as f64 / 100.0)),
            cores: self.peaks(points, column::CORES),
            memory_used_bytes: self.peaks(points, column::MEMORY_USED),
            memory_total_bytes: self.peaks(points, column::MEMORY_TOTAL),
            disk_used_bytes: self.peaks(points, column::DISK_USED),
            disk_total_bytes: self.peaks(points, column::DISK_TOTAL),
        }
    }

    /// Hosts store nothing for a step in which nothing was counted.
    fn counts(self, points: &Points, column: usize) -> Values {
        self.peaks(points, column).into_iter().map(|count| count.or(Some(0.0))).collect()
    }

    /// A job that crashes between two samples leaves a restart, but no measurement.
    fn peaks(self, points: &Points, column: usize) -> Values {
        self.values(points, |_, sample| Some(sample.get(column) as f64).filter(|value| *value > 0.0))
    }

    fn values(self, points: &Points, value: impl Fn(i64, &Sample) -> Option<f64>) -> Values {
        self.times().map(|time| Some((value(time, points.get(&time)?)? * 100.0).round() / 100.0)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1000 * DAY + 31;

    fn axis(ago: i64, length: i64) -> Result<Axis> {
        let [since, until] =
            [NOW - ago, NOW - ago + length].map(|time| chrono::DateTime::from_timestamp(time, 0).map(Into::into));
        Axis::of(&MetricsQuery { since, until, points: None }, NOW)
    }

    #[test]
    fn a_chart_has_the_finest_steps_that_fit_and_that_hosts_still_have() {
        for (ago, length, step, count) in [
            (3600, 3600, 60, 60),
            (3 * DAY, 3600, 600, 6),
            (7 * DAY, 7 * DAY, 3600, 168),
            (900 * DAY, 999 * DAY, 10_800, 280),
        ] {
            let axis = axis(ago, length).unwrap();
            assert_eq!((axis.step, axis.times().count()), (step, count), "{ago}");
        }
        assert!(axis(40 * DAY, DAY).is_err() && axis(-10, 60).is_err());
    }

    #[test]
    fn few_points_still_cover_the_whole_range() {
        for (days, points, step) in [(30, 15, 2 * DAY), (7, 3, 3 * DAY)] {
            let since = chrono::DateTime::from_timestamp(NOW - days * DAY, 0).map(Into::into);
            let axis = Axis::of(&MetricsQuery { since, until: None, points: Some(points) }, NOW).unwrap();
            assert_eq!((axis.step, axis.times().count()), (step, points as usize), "{days}");
        }
    }

    #[test]
    fn a_busy_job_shows_a_full_core_in_the_step_that_has_just_begun() {
        let points = Points::from([(NOW - 31, Sample::of([(column::CPU_MICROS, 30_000_000)]))]);
        assert_eq!(axis(120, 120).unwrap().process(&points).cpu_percent, [None, Some(100.0)]);
    }

    #[test]
    fn an_app_that_has_woken_on_two_hosts_shows_no_job_and_then_two() {
        let key = flynn_types::metrics::SeriesKey { app: "shop".into(), kind: Kind::Process, name: "web".into() };
        let of_one_host = Points::from([(NOW - 31, Sample::of([(column::JOB_SAMPLES, 2)]))]);
        let mut series = SeriesSet::default();
        series.add(&key, &of_one_host, 60);
        series.add(&key, &of_one_host, 60);

        assert_eq!(axis(120, 120).unwrap().jobs(&series)["web"], [Some(0.0), Some(2.0)]);
    }
}
