//! Prometheus metrics of certificates and orders.

use std::collections::BTreeSet;

use flynn_telemetry::Metrics;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use crate::domain::Domain;
use crate::store::Contents;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DomainLabel {
    domain: String,
}

#[derive(Debug)]
pub(crate) struct AcmeMetrics {
    pub(crate) orders: Counter,
    pub(crate) issued: Counter,
    pub(crate) failures: Counter,
    /// 1 on the lease holder.
    pub(crate) holds_lease: Gauge,
    missing: Gauge,
    failing: Gauge,
    expiry: Family<DomainLabel, Gauge>,
    reported: Mutex<BTreeSet<Domain>>,
}

impl AcmeMetrics {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        let this = Self {
            orders: metrics.counter("acme_orders", "Orders of certificates that were begun or taken up again"),
            issued: metrics.counter("acme_certificates_issued", "Certificates that this process got"),
            failures: metrics.counter("acme_order_failures", "Orders that failed, see the log and last_error"),
            holds_lease: metrics.gauge("acme_orders_here", "Whether this process is the one that orders"),
            missing: metrics.gauge("acme_certificates_missing", "Domains of routes that have no certificate yet"),
            failing: metrics.gauge("acme_certificates_failing", "Domains of routes whose last order failed"),
            expiry: Family::default(),
            reported: Mutex::default(),
        };
        let help = "When the automatic certificate of a domain ends, in Unix time";
        metrics.register("managed_certificate_expiry_timestamp_seconds", help, this.expiry.clone());
        this
    }

    /// Updates the gauges of the desired certificates.
    pub(crate) fn update(&self, contents: &Contents, desired: &BTreeSet<Domain>) {
        let records = || desired.iter().filter_map(|domain| contents.certificates.get(domain));
        let mut reported = BTreeSet::new();
        for managed in records() {
            if let Some(issued) = &managed.issued {
                let label = DomainLabel { domain: managed.domain.to_string() };
                self.expiry.get_or_create(&label).set(issued.not_after.timestamp());
                reported.insert(managed.domain.clone());
            }
        }
        let count = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        self.missing.set(count(desired.len() - reported.len()));
        self.failing.set(count(records().filter(|managed| managed.failure.is_some()).count()));
        let mut before = self.reported.lock();
        for removed in before.difference(&reported) {
            self.expiry.remove(&DomainLabel { domain: removed.to_string() });
        }
        *before = reported;
    }
}
