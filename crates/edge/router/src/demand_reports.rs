//! Reports to each subscribed scheduler which services have requests.
//!
//! A waiting request is reported at once, and again in every report until it ends. So a lost report or a new scheduler only
//! delays the app's waking.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use flynn_router_snapshot::{Demand, Load, Measured};
use flynn_types::router::{Route, RouteKind};
use flynn_types::scaling::DemandRule;
use futures_util::Stream;
use tokio::sync::watch;

use crate::demand::Meter;
use crate::service_backends::Service;
use crate::source::Policies;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// A report reads all meters, so clients that come and go must not cause one each.
const MIN_REPORT_INTERVAL: Duration = Duration::from_millis(10);

/// Holds `None` until the router knows its routes.
#[derive(Clone, Debug, Default)]
pub(crate) struct DemandReports(watch::Sender<Option<Arc<MeasuredServices>>>);

#[derive(Debug, Default)]
struct MeasuredServices {
    /// Shared with the reporters, which compare the pointers before the names.
    may_sleep: Arc<Measured>,
    /// Ordered by name.
    services: Vec<Arc<Service>>,
}

impl DemandReports {
    /// Sets each service's demand rule from the policies of its routes.
    pub(crate) fn update(
        &self,
        routes: &BTreeMap<Arc<str>, Arc<Route>>,
        policies: &Policies,
        services: &BTreeMap<Arc<str>, Arc<Service>>,
    ) {
        let mut rules = BTreeMap::<&str, DemandRule>::new();
        for (id, policy) in policies.iter() {
            let (Some(rule), Some(route)) = (&policy.demand, routes.get(id.as_str())) else { continue };
            let chosen = rules.entry(&route.service).or_default();
            if !chosen.sleeps {
                chosen.clone_from(rule);
            }
        }

        let previous = self.0.borrow().clone();
        if rules.is_empty() && previous.as_ref().is_some_and(|previous| previous.services.is_empty()) {
            return;
        }
        for service in &previous.unwrap_or_default().services {
            if let Some(meter) = service.meter.get().filter(|_| !rules.contains_key(&*service.name)) {
                meter.set_rule(DemandRule::default());
            }
        }

        let mut measured = MeasuredServices::default();
        let may_sleep = Arc::make_mut(&mut measured.may_sleep);
        for (name, rule) in rules {
            let Some(service) = services.get(name) else { continue };
            may_sleep.insert(name.to_owned(), rule.sleeps);
            measured.services.push(Arc::clone(service));
            service.meter.get_or_init(Meter::new).set_rule(rule);
        }

        // Nothing holds a TCP connection, and without a drain a job could stop in the middle of a request.
        for route in routes.values().filter(|route| route.kind != RouteKind::Http || !route.drain_backends) {
            if let Some(may_sleep) = may_sleep.get_mut(&route.service) {
                *may_sleep = false;
            }
        }
        self.0.send_replace(Some(Arc::new(measured)));
    }

    /// Schedulers no longer follow the process that this one has replaced, but that process still has WebSockets and visitors.
    pub(crate) fn mark_predecessor_busy(&self, name: &str) {
        let measured = self.0.borrow().clone().unwrap_or_default();
        let position = measured.services.binary_search_by_key(&name, |service| &service.name);
        if let Some(meter) = position.ok().and_then(|position| measured.services[position].meter.get()) {
            meter.mark_predecessor_busy();
        }
    }

    pub(crate) fn report_now(&self) {
        self.0.send_modify(|_| ());
    }

    /// Returns the present report, and the later ones. An idle router sends none of those.
    pub(crate) fn subscribe(&self) -> (Demand, impl Stream<Item = Demand> + Send + use<>) {
        let mut reporter = Reporter {
            measured: self.0.subscribe(),
            announced: None,
            request_times: BTreeMap::new(),
            reported_at: Instant::now(),
            was_active: false,
        };
        let first = reporter.report();
        let later = futures_util::stream::unfold(reporter, |mut reporter| async {
            let report = reporter.next().await?;
            Some((report, reporter))
        });
        (first, later)
    }
}

/// Remembers what one subscriber knows.
struct Reporter {
    measured: watch::Receiver<Option<Arc<MeasuredServices>>>,
    announced: Option<Arc<Measured>>,
    /// The last reading of each announced service. The order is that of [`MeasuredServices::services`], so a report needs no lookups.
    request_times: BTreeMap<Arc<str>, Option<Duration>>,
    reported_at: Instant,
    was_active: bool,
}

impl Reporter {
    async fn next(&mut self) -> Option<Demand> {
        loop {
            tokio::time::sleep(MIN_REPORT_INTERVAL).await;
            tokio::select! {
                changed = self.measured.changed() => changed.ok()?,
                () = tokio::time::sleep(REPORT_INTERVAL), if !self.request_times.is_empty() => {}
            }

            let was_active = self.was_active;
            let report = self.report();
            if was_active || report != Demand::default() {
                return Some(report);
            }
        }
    }

    fn report(&mut self) -> Demand {
        let mut report = Demand::default();
        let Some(measured) = self.measured.borrow_and_update().clone() else { return report };
        let announced = self.announced.replace(Arc::clone(&measured.may_sleep));
        if announced.as_ref() != Some(&measured.may_sleep) {
            self.request_times.retain(|name, _| measured.may_sleep.contains_key(&**name));
            for service in &measured.services {
                self.request_times.entry(Arc::clone(&service.name)).or_default();
            }
            report.measured = Some(Measured::clone(&measured.may_sleep));
        }

        let period = std::mem::replace(&mut self.reported_at, Instant::now()).elapsed();
        for (service, request_time) in measured.services.iter().zip(self.request_times.values_mut()) {
            let Some(meter) = service.meter.get() else { continue };
            let reading = meter.read(|| service.has_requests());
            let in_flight = match request_time.replace(reading.request_time) {
                Some(before) => reading.request_time.saturating_sub(before).div_duration_f64(period),
                None => reading.in_flight.into(),
            };
            if in_flight > 0.0 || reading.in_flight > 0 {
                report.active.insert(service.name.to_string(), Load { in_flight, is_waiting: reading.waiting > 0 });
            }
        }
        self.was_active = !report.active.is_empty();
        report
    }
}
