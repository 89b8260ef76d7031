//! The scheduler's memory of the apps that may sleep.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use flynn_types::id::AppId;

use super::demand::Demands;
use crate::time::Time;

#[derive(Clone, Default)]
pub(crate) struct Sleepers {
    pub(crate) apps: BTreeMap<Arc<AppId>, Sleeper>,
    /// An index of [`Sleeper::services`]. A deleted app has the same services as a new app of its name.
    pub(crate) by_service: HashMap<Arc<str>, BTreeSet<Arc<AppId>>>,
    pub(crate) demands: Demands,
}

#[derive(Clone, Default)]
pub(crate) struct Sleeper {
    /// The epoch for an app that has had neither a job nor a request since this scheduler started.
    pub(crate) idle_since: Time,
    /// The app has had requests, or has started jobs for a scale request, at its last review.
    pub(crate) was_busy: bool,
    pub(crate) was_scaling: bool,
    /// When its next review is due.
    pub(crate) timer: Option<Time>,
    services: BTreeSet<Arc<str>>,
}

/// The part of an app's settings that decides when it sleeps.
#[derive(Clone, Copy)]
pub(crate) struct SleepTimes {
    pub(crate) idle_time: Duration,
    /// How long a deployment may watch new jobs.
    pub(crate) watch_time: Duration,
}

impl Sleepers {
    pub(crate) fn insert(&mut self, app: &Arc<AppId>, mut sleeper: Sleeper, services: BTreeSet<Arc<str>>) {
        for service in &services {
            self.by_service.entry(Arc::clone(service)).or_default().insert(Arc::clone(app));
        }
        sleeper.services = services;
        self.apps.insert(Arc::clone(app), sleeper);
    }

    pub(crate) fn remove(&mut self, app: &AppId) -> Option<Sleeper> {
        let sleeper = self.apps.remove(app)?;
        for service in &sleeper.services {
            let Some(apps) = self.by_service.get_mut(service) else { continue };
            apps.remove(app);
            if apps.is_empty() {
                self.by_service.remove(service);
            }
        }
        Some(sleeper)
    }
}
