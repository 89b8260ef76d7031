//! The last report of each router about the services that sleep or scale by their requests.

use std::collections::{BTreeMap, BTreeSet};

use flynn_router_snapshot::{Demand, Load, Measured};

#[derive(Clone, Default)]
pub(crate) struct Demands {
    reports: BTreeMap<String, Report>,
    /// The routers that may get requests, but whose reports do not arrive.
    silent: BTreeSet<String>,
}

#[derive(Clone, Default)]
struct Report {
    measured: Measured,
    active: BTreeMap<String, Load>,
}

impl Demands {
    pub(crate) fn forget(&mut self, router: &str) {
        self.reports.remove(router);
        self.silent.remove(router);
    }

    pub(crate) fn mark_silent(&mut self, router: &str) {
        self.reports.remove(router);
        self.silent.insert(router.to_owned());
    }

    /// A router of an earlier version sends other items without a report before them. Returns whether this is such a one.
    pub(crate) fn note_other_item(&mut self, router: &str) -> bool {
        let is_unknown = !self.reports.contains_key(router) && !self.silent.contains(router);
        if is_unknown {
            self.reports.insert(router.to_owned(), Report::default());
        }
        is_unknown
    }

    /// Returns the services that were or are active at this router.
    pub(crate) fn apply(&mut self, router: &str, demand: Demand) -> BTreeSet<String> {
        if let Some(measured) = demand.measured {
            self.silent.remove(router);
            self.reports.entry(router.to_owned()).or_default().measured = measured;
        }
        let Some(report) = self.reports.get_mut(router) else {
            self.mark_silent(router);
            return BTreeSet::new();
        };

        let before = std::mem::replace(&mut report.active, demand.active);
        before.into_keys().chain(report.active.keys().cloned()).collect()
    }

    pub(crate) fn is_complete(&self) -> bool {
        !self.reports.is_empty() && self.silent.is_empty()
    }

    /// Whether no router is known that would refuse the service's requests while it has no job.
    pub(crate) fn is_held(&self, service: &str) -> bool {
        self.reports.values().all(|report| report.measured.get(service) == Some(&true))
    }

    /// Whether a router measures the service, but cannot hold all of its traffic.
    pub(crate) fn needs_jobs(&self, service: &str) -> bool {
        self.reports.values().any(|report| report.measured.get(service) == Some(&false))
    }

    pub(crate) fn loads(&self, service: &str) -> impl Iterator<Item = &Load> {
        self.reports.values().filter_map(move |report| report.active.get(service))
    }

    /// Returns the requests in flight for each service of which no router's figure is missing.
    pub(crate) fn in_flight(&self) -> BTreeMap<String, f64> {
        let mut totals = BTreeMap::new();
        let Some(first) = self.reports.values().next().filter(|_| self.is_complete()) else { return totals };
        for service in first.measured.keys() {
            if self.reports.values().all(|report| report.measured.contains_key(service)) {
                totals.insert(service.clone(), self.loads(service).fold(0.0, |sum, load| sum + load.in_flight));
            }
        }
        totals
    }
}
