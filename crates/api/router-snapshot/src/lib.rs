//! The compact state with which a router's event stream can begin.
//!
//! A scheduler follows all routers, and they normally have the same routes and backends. With `snapshot=DIGEST` in the query
//! of `/events`, a router begins with one [`Opening`] instead of an event for each route and backend. The opening has the
//! [`Snapshot`] only if its digest is another one. Routers of earlier versions ignore the parameter.
//!
//! With `demand=true`, a [`Demand`] comes before the opening, and further ones follow while sleeping or autoscaled apps have requests.
//!
//! **Invariant:** equal snapshots have equal digests.

#![forbid(unsafe_code)]

use std::collections::{BTreeMap, BTreeSet};

use flynn_types::id::JobUuid;
use flynn_types::router::StreamEvent;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The routes that drain their backends, and the jobs that get their requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The service of each route, by the route's id.
    pub routes: BTreeMap<String, String>,
    pub jobs: BTreeSet<JobUuid>,
}

/// The first item of a stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opening {
    /// Only routers compute it, so subscribers do not depend on how.
    pub digest: String,
    /// `None` if the subscriber has named this digest.
    pub snapshot: Option<Snapshot>,
}

/// The requests for the services that sleep or scale by their requests. A report holds until the next one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Demand {
    /// The services that the router measures. `None` if they are as before, or if the router does not know its routes yet.
    pub measured: Option<Measured>,
    /// The services that have had a request since the last report.
    pub active: BTreeMap<String, Load>,
}

/// By service: whether all of its traffic would wait for a job, so that the service may sleep.
pub type Measured = BTreeMap<String, bool>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Load {
    /// The mean number of requests and WebSockets since the last report, including those that wait.
    pub in_flight: f64,
    /// A request waits for a job.
    pub is_waiting: bool,
}

/// An item of a stream.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Item {
    Event(Box<StreamEvent>),
    Opening(Opening),
    Demand(Demand),
}

impl Snapshot {
    pub fn digest(&self) -> String {
        hex::encode(Sha256::digest(serde_json::to_vec(self).expect("all keys are strings")))
    }

    /// Returns the opening for a subscriber that has the snapshot with `known_digest`.
    pub fn into_opening(self, known_digest: &str) -> Opening {
        let digest = self.digest();
        Opening { snapshot: (digest != known_digest).then_some(self), digest }
    }
}
