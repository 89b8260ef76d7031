//! The samples that hosts store. They hold only sums and peaks, so that the samples of several hosts and times can be merged.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Hosts measure whenever the time is a multiple of this.
pub const SAMPLE_SECONDS: i64 = 15;

/// The upper ends of the latency buckets. The last bucket also takes all slower requests.
pub const LATENCY_BOUNDS_MS: [u64; 16] = [1, 2, 5, 10, 20, 35, 50, 75, 100, 200, 350, 500, 1000, 2500, 10_000, 30_000];

/// The positions of the values in a sample. They are stored, so they never change.
pub mod column {
    pub const REQUESTS: usize = 0;
    pub const ERRORS: usize = 1;
    pub const FIRST_LATENCY_BUCKET: usize = 2;

    pub const CPU_MICROS: usize = 0;
    pub const RESTARTS: usize = 1;
    pub const JOB_MEMORY: usize = 2;
    pub const JOB_MEMORY_LIMIT: usize = 3;
    /// One for each job in each sample.
    pub const JOB_SAMPLES: usize = 4;

    pub const LOAD_HUNDREDTHS: usize = 0;
    pub const CORES: usize = 1;
    pub const MEMORY_USED: usize = 2;
    pub const MEMORY_TOTAL: usize = 3;
    pub const DISK_USED: usize = 4;
    pub const DISK_TOTAL: usize = 5;
}

/// Decides which group of [`column`] a series has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Traffic,
    Process,
    Host,
}

impl Kind {
    fn is_sum(self, column: usize) -> bool {
        match self {
            Self::Traffic => true,
            Self::Process => matches!(column, column::CPU_MICROS | column::RESTARTS | column::JOB_SAMPLES),
            Self::Host => false,
        }
    }
}

/// The values of one series for one span of time. Absent columns are zero.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample(Vec<u64>);

impl Sample {
    /// Takes pairs of a column and its value.
    pub fn of(values: impl IntoIterator<Item = (usize, u64)>) -> Self {
        let mut sample = Self::default();
        for (column, value) in values.into_iter().filter(|(_, value)| *value > 0) {
            *sample.slot(column) = value;
        }
        sample
    }

    pub fn get(&self, column: usize) -> u64 {
        self.0.get(column).copied().unwrap_or_default()
    }

    pub fn merge(&mut self, kind: Kind, other: &Self) {
        for (column, value) in other.0.iter().enumerate() {
            let own = self.slot(column);
            *own = if kind.is_sum(column) { own.saturating_add(*value) } else { (*own).max(*value) };
        }
    }

    /// Estimates the time within which this share of the requests was answered.
    pub fn latency_ms(&self, share: f64) -> Option<f64> {
        let buckets = self.0.get(column::FIRST_LATENCY_BUCKET..)?;
        let mut rank = share * buckets.iter().sum::<u64>() as f64;

        let mut lower = 0.0;
        for (count, upper) in buckets.iter().zip(LATENCY_BOUNDS_MS) {
            let (count, upper) = (*count as f64, upper as f64);
            if count > 0.0 && rank <= count {
                return Some(lower + (upper - lower) * rank / count);
            }
            rank -= count;
            lower = upper;
        }
        None
    }

    fn slot(&mut self, column: usize) -> &mut u64 {
        self.0.resize(self.0.len().max(column + 1), 0);
        &mut self.0[column]
    }
}

/// Identifies a series.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SeriesKey {
    /// The app's id; empty for a host.
    pub app: String,
    pub kind: Kind,
    /// The process type or the host's id; empty for traffic.
    pub name: String,
}

/// Samples by the start of their span, in seconds since 1970.
pub type Points = BTreeMap<i64, Sample>;

/// Several series. In JSON, they are a list of pairs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "Vec<(SeriesKey, Points)>")]
pub struct SeriesSet(pub BTreeMap<SeriesKey, Points>);

impl SeriesSet {
    /// Merges each sample into the step in which its time lies.
    pub fn add<'a>(&mut self, key: &SeriesKey, samples: impl IntoIterator<Item = (&'a i64, &'a Sample)>, step: i64) {
        let mut samples = samples.into_iter().peekable();
        if samples.peek().is_none() {
            return;
        }

        let points = self.0.entry(key.clone()).or_default();
        for (time, sample) in samples {
            points.entry(time - time.rem_euclid(step)).or_default().merge(key.kind, sample);
        }
    }

    pub fn merge(&mut self, other: &Self) {
        for (key, points) in &other.0 {
            self.add(key, points, 1);
        }
    }
}

impl From<Vec<(SeriesKey, Points)>> for SeriesSet {
    fn from(series: Vec<(SeriesKey, Points)>) -> Self {
        Self(series.into_iter().collect())
    }
}

impl Serialize for SeriesSet {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(&self.0)
    }
}

/// Asks a host for samples.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeriesQuery {
    /// Empty for the host itself. `None` selects all apps and the host, but reaches back only an hour.
    pub app: Option<String>,
    pub kind: Option<Kind>,
    pub since: i64,
    /// Not included.
    pub until: i64,
    /// A multiple of a minute. Only multiples of ten minutes reach back further than two days.
    pub step: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_of_two_hosts_weigh_each_request_equally() {
        let mut sample = Sample::of([(column::FIRST_LATENCY_BUCKET + 3, 90)]);

        sample.merge(Kind::Traffic, &Sample::of([(column::FIRST_LATENCY_BUCKET + 12, 10)]));

        assert_eq!([0.45, 0.95].map(|share| sample.latency_ms(share)), [Some(7.5), Some(750.0)]);
        assert_eq!(Sample::of([(column::REQUESTS, 1)]).latency_ms(0.5), None);
    }
}
