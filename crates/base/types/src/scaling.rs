//! The settings with which an app sleeps and scales by itself.
//!
//! They are stored in the app's metadata, so they reach the scheduler with each formation, and every backup and export has them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::router::RoutePolicy;

/// The key of [`Sleep::after`] in an app's metadata.
pub const SLEEP_AFTER: &str = "sleep.after";
/// The key of [`Sleep::ignore`], whose entries are separated by commas.
pub const SLEEP_IGNORE: &str = "sleep.ignore";
/// With a process type after it, the key of an [`Autoscale`] rule.
pub const AUTOSCALE_PREFIX: &str = "autoscale.";

const MAX_IDLE_DURATION: Duration = Duration::from_secs(30 * 86_400);
/// The router compares each request of the app with all entries.
const MAX_IGNORED: usize = 20;
const MAX_IGNORED_LEN: usize = 200;

type Meta = BTreeMap<String, String>;

/// Stops an app's web jobs while it has no requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Sleep {
    /// The time without requests, such as `15m`.
    pub after: String,
    /// Requests that do not count: a path such as `/health`, or a part of a user agent such as `UptimeRobot`.
    #[serde(default)]
    pub ignore: Vec<String>,
}

/// Sets the number of jobs of a process type by their load. Of several targets, the one that needs the most jobs decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Autoscale {
    /// The fewest jobs. The default is 1.
    #[serde(default = "one")]
    pub min: u32,
    /// The most jobs.
    pub max: u32,
    /// The requests that one job should have in flight.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests: Option<u32>,
    /// The percentage of a core that one job should use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<u32>,
    /// The entries of the app's queue for one job. The app reports the queue's length.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<u32>,
}

fn one() -> u32 {
    1
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ScalingSettings {
    pub sleep: Option<Sleep>,
    /// By process type.
    pub autoscale: BTreeMap<String, Autoscale>,
}

/// The settings of an app, and what comes of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Scaling {
    pub settings: ScalingSettings,
    /// The process types that are asleep.
    pub asleep: BTreeSet<String>,
    /// Remarks on the app's sleep, such as a reason why it stays awake.
    pub warnings: Vec<String>,
    /// By process type: why the autoscaler cannot follow the load.
    pub problems: BTreeMap<String, String>,
}

/// The length of the queue that a process type works on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QueueLength {
    pub length: u32,
}

/// A route's policy as routers get it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ServedPolicy {
    #[serde(flatten)]
    pub policy: RoutePolicy,
    /// Set if the route's app sleeps, or scales by its requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub demand: Option<DemandRule>,
}

/// Makes routers report the requests for a route's service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DemandRule {
    /// Requests wait while the service has no job.
    pub sleeps: bool,
    /// The paths and user agents that do not count.
    pub ignore: Vec<String>,
}

impl Sleep {
    pub fn idle_time(&self) -> Result<Duration, String> {
        match humantime::parse_duration(&self.after) {
            Ok(time) if (Duration::from_secs(1)..=MAX_IDLE_DURATION).contains(&time) => Ok(time),
            _ => Err(format!("cannot sleep after {:?}: give a time from 1s to 30d, such as 15m or 2h", self.after)),
        }
    }

    pub fn check(&self) -> Result<(), String> {
        self.idle_time()?;
        if self.ignore.len() > MAX_IGNORED {
            return Err(format!("an app can ignore at most {MAX_IGNORED} paths and user agents"));
        }

        for entry in &self.ignore {
            let is_printable = entry.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic());
            let is_plain = entry.trim() == entry && !entry.contains([',', '?', '*']) && !entry.contains("://");
            if !is_printable || !is_plain || !(1..=MAX_IGNORED_LEN).contains(&entry.len()) {
                return Err(format!(
                    "cannot ignore {entry:?}: give a path such as /health, or a part of a user agent, in at most \
                     {MAX_IGNORED_LEN} ASCII characters without a comma, a query or a wildcard"
                ));
            }
        }
        Ok(())
    }

    fn read(meta: &Meta) -> Option<Self> {
        let entries = meta.get(SLEEP_IGNORE).into_iter().flat_map(|list| list.split(','));
        let ignore = entries.map(|entry| entry.trim().to_owned()).collect();
        Some(Self { after: meta.get(SLEEP_AFTER)?.clone(), ignore })
    }
}

impl Autoscale {
    pub fn check(&self) -> Result<(), String> {
        let targets = [self.requests, self.cpu, self.queue];
        let problem = if self.min == 0 {
            "min must be at least 1: `flynn sleep` stops the web jobs of an idle app"
        } else if self.max < self.min {
            "autoscaling needs a max that is not below min, such as max=10"
        } else if targets == [None; 3] {
            "autoscaling needs a target for one job, such as requests=20, cpu=70 or queue=100"
        } else if targets.contains(&Some(0)) {
            "a target must be at least 1"
        } else {
            return Ok(());
        };
        Err(problem.to_owned())
    }
}

/// Reads words such as `min=1 max=10 requests=20`.
impl FromStr for Autoscale {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut rule = Self { min: 1, max: 0, requests: None, cpu: None, queue: None };
        for word in text.split_whitespace() {
            let (name, value) = word.split_once('=').unwrap_or((word, ""));
            let (field, value) = match name {
                "min" => (&mut rule.min, value),
                "max" => (&mut rule.max, value),
                "requests" => (rule.requests.insert(0), value),
                "cpu" => (rule.cpu.insert(0), value.strip_suffix('%').unwrap_or(value)),
                "queue" => (rule.queue.insert(0), value),
                _ => {
                    return Err(format!("{name:?} is no setting of autoscaling: use min, max, requests, cpu or queue"));
                }
            };
            *field = value.parse().map_err(|_| format!("{name} needs a whole number, such as {name}=10"))?;
        }
        rule.check().map(|()| rule)
    }
}

impl fmt::Display for Autoscale {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "min={} max={}", self.min, self.max)?;
        for (name, target) in [("requests", self.requests), ("cpu", self.cpu), ("queue", self.queue)] {
            if let Some(target) = target {
                write!(f, " {name}={target}")?;
            }
        }
        Ok(())
    }
}

impl ScalingSettings {
    /// Reads an app's metadata. It skips invalid values, which an earlier version has stored as the user's own.
    pub fn of(meta: &Meta) -> Self {
        let mut autoscale = BTreeMap::new();
        for (key, text) in meta {
            if let Some(kind) = key.strip_prefix(AUTOSCALE_PREFIX)
                && let Ok(rule) = text.parse()
            {
                autoscale.insert(kind.to_owned(), rule);
            }
        }
        Self { sleep: Sleep::read(meta).filter(|sleep| sleep.check().is_ok()), autoscale }
    }

    /// Fails if the new metadata has an invalid value that the old metadata lacks.
    pub fn check_change(old: &Meta, new: &Meta) -> Result<(), String> {
        for (key, text) in new.iter().filter(|(key, text)| old.get(*key) != Some(text)) {
            if key.starts_with(AUTOSCALE_PREFIX) {
                text.parse::<Autoscale>()?;
            } else if key == SLEEP_AFTER || key == SLEEP_IGNORE {
                Sleep::read(new).map_or(Ok(()), |sleep| sleep.check())?;
            }
        }
        Ok(())
    }

    /// Replaces the settings in an app's metadata.
    pub fn write(&self, meta: &mut Meta) {
        for kind in Self::of(meta).autoscale.keys() {
            meta.remove(&format!("{AUTOSCALE_PREFIX}{kind}"));
        }
        for (kind, rule) in &self.autoscale {
            meta.insert(format!("{AUTOSCALE_PREFIX}{kind}"), rule.to_string());
        }

        meta.remove(SLEEP_AFTER);
        meta.remove(SLEEP_IGNORE);
        let Some(sleep) = &self.sleep else { return };
        meta.insert(SLEEP_AFTER.to_owned(), sleep.after.clone());
        if !sleep.ignore.is_empty() {
            meta.insert(SLEEP_IGNORE.to_owned(), sleep.ignore.join(","));
        }
    }

    /// Returns the rule for the app's HTTP routes, or `None` if nothing depends on their requests.
    pub fn demand_rule(&self) -> Option<DemandRule> {
        match &self.sleep {
            Some(sleep) => Some(DemandRule { sleeps: true, ignore: sleep.ignore.clone() }),
            None => self.autoscale.values().any(|rule| rule.requests.is_some()).then(DemandRule::default),
        }
    }
}
