//! Carries out the steps of an update. It keeps nothing in memory that another host would need to continue.

use std::collections::BTreeSet;
use std::error::Error;
use std::time::Duration;

use flynn_cluster_client::{Cluster, ClusterError, Leadership, UPDATE_SERVICE};
use flynn_reconciler::{ArtifactIds, register_images};
use flynn_release::{Stamp, Version};
use flynn_types::error::with_causes;
use futures_util::future::try_join_all;
use http::Method;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use crate::apps;
use crate::plan::{App, Step, View, plan};
use crate::{State, Store, Update};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Between the attempts of a step, and between looks at daemons that an operator restarts.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// A step that was started this often without an effect fails the update. A rollback has no limit.
const MAX_ATTEMPTS: u32 = 3;
/// For downloads between hosts, and for the replacement of a daemon.
const ACTION_TIMEOUT: Duration = Duration::from_secs(900);
/// How long a cluster whose hosts are all up may stay unhealthy.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(600);

struct Driver<M> {
    cluster: Cluster,
    store: Store,
    own_host: String,
    own_version: Version,
    members: M,
    /// Of this daemon's own release.
    artifacts: Option<ArtifactIds>,
    waiting_since: Option<Instant>,
}

/// Drives updates while this host leads. `members` returns the ids of all hosts, also of those that are down. Returns
/// only in a program that belongs to no release.
pub async fn drive(cluster: Cluster, store: Store, own_host: String, members: impl Fn() -> BTreeSet<String>) {
    let Some(own_version) = Stamp::own().map(|stamp| stamp.version) else { return };
    let mut leadership = Leadership::new(&cluster.discoverd, own_host.clone());
    let mut updates = cluster.discoverd.watch(UPDATE_SERVICE);
    let mut driver = Driver { cluster, store, own_host, own_version, members, artifacts: None, waiting_since: None };
    loop {
        leadership.wait_until_leading().await;
        driver.waiting_since = None;
        let work = async {
            loop {
                match driver.step().await {
                    Ok(Some(delay)) => tokio::time::sleep(delay).await,
                    Ok(None) => drop(updates.next().await),
                    Err(err) => {
                        debug!(err = with_causes(&err), "cannot read or write the state of the update");
                        tokio::time::sleep(POLL_INTERVAL).await;
                    }
                }
            }
        };
        tokio::select! {
            () = work => {}
            () = leadership.wait_until_deposed() => {}
        }
    }
}

impl<M: Fn() -> BTreeSet<String>> Driver<M> {
    /// Returns the delay until the next step, or `None` if there is none until the state changes.
    async fn step(&mut self) -> Result<Option<Duration>, ClusterError> {
        let document = State::document(&self.cluster);
        let (index, mut state) = document.read().await?.map_or_else(Default::default, |it| (it.index, it.value));
        let Some(before) = state.running().cloned() else {
            // Unused artifacts may be deleted before the next update.
            self.artifacts = None;
            if !state.is_behind(self.own_version) {
                return Ok(None);
            }
            if self.has_finished_restarts().await? {
                info!(version = %self.own_version, "all daemons run a new version: the system apps follow");
                document.compare_and_set(index, State { update: Some(Update::to(self.own_version)), ..state }).await?;
                return Ok(Some(Duration::ZERO));
            }
            return Ok(Some(RETRY_DELAY));
        };
        let step = plan(&before, &self.observe(&before).await?);
        let mut update = before.clone();
        let is_action = self.record(&mut update, &step);
        if update.is_finished && update.failure.is_none() {
            state.completed = Some(update.version);
        }
        if update == before {
            return Ok(Some(POLL_INTERVAL));
        }
        info!(version = %update.version, step = update.progress, failure = update.failure, "the update goes on");
        state.update = Some(update.clone());
        // A former leader fails here, before it acts.
        let index = document.compare_and_set(index, state.clone()).await?.index;
        if is_action && let Err(err) = self.execute(&step, update.version).await {
            let err = with_causes(&*err);
            warn!(%step, err, "a step of the update failed");
            state.update = Some(Update { last_error: Some(err), ..update });
            document.compare_and_set(index, state).await?;
            return Ok(Some(RETRY_DELAY));
        }
        Ok(Some(Duration::ZERO))
    }

    /// Notes a step in the update. Returns whether it is to be executed.
    fn record(&mut self, update: &mut Update, step: &Step) -> bool {
        update.progress = step.to_string();
        let waiting_since = self.waiting_since.take();
        match step {
            Step::WaitForHost(_) => false,
            Step::Wait(reason) => {
                if self.waiting_since.insert(waiting_since.unwrap_or_else(Instant::now)).elapsed() > HEALTH_TIMEOUT {
                    update.failure.get_or_insert(format!("after {} minutes, {reason}", HEALTH_TIMEOUT.as_secs() / 60));
                }
                false
            }
            Step::Finish => {
                update.is_finished = true;
                false
            }
            _ => update.start_attempt(step),
        }
    }

    /// Whether all daemons run this one's version, and the cluster is healthy.
    async fn has_finished_restarts(&self) -> Result<bool, ClusterError> {
        let hosts = self.cluster.releases().await?;
        let is_new = |id| {
            hosts.get(id).is_some_and(|host| host.as_ref().is_ok_and(|host| host.running == Some(self.own_version)))
        };
        let is_downloaded = hosts.values().flatten().any(|host| host.downloaded.contains(&self.own_version));
        let members = (self.members)();
        Ok(is_downloaded && members.iter().chain(hosts.keys()).all(is_new) && self.cluster.check_health().await.is_ok())
    }

    async fn observe(&mut self, update: &Update) -> Result<View, ClusterError> {
        let mut hosts = self.cluster.releases().await?;
        for id in (self.members)() {
            hosts.entry(id).or_insert_with(|| Err("it is down".to_owned()));
        }
        let apps = self.observe_apps(update).await.map_err(|err| with_causes(&*err));
        let pending: Vec<_> = apps.iter().flatten().flat_map(|app| &app.pending_probes).copied().collect();
        let health = self.cluster.check_health_without(&pending).await;
        Ok(View { hosts, own_host: self.own_host.clone(), health, apps })
    }

    async fn observe_apps(&mut self, update: &Update) -> Result<Vec<App>, Box<dyn Error + Send + Sync>> {
        let controller = self.cluster.controller().await?;
        if update.failure.is_some() {
            return Ok(apps::to_roll_back(&controller, update).await?);
        }
        if update.version != self.own_version {
            return Err("only a daemon of the new version knows the new components".into());
        }

        let artifacts = match self.artifacts.take() {
            Some(artifacts) => artifacts,
            None => register_images(&controller, self.store.images(self.own_version)?).await?,
        };
        self.artifacts = Some(artifacts.clone());
        Ok(apps::to_update(&controller, update, artifacts).await?)
    }

    async fn execute(&self, step: &Step, version: Version) -> Result<(), Box<dyn Error + Send + Sync>> {
        let cluster = &self.cluster;
        match step {
            Step::Download { hosts } => {
                let version = version.to_string();
                try_join_all(hosts.iter().map(|host| call(cluster, host, Method::PUT, &version))).await?;
            }
            Step::ReplaceDaemon { host, to, .. } => call(cluster, host, Method::POST, &format!("{to}/start")).await?,
            Step::Install { host, version } => call(cluster, host, Method::POST, &format!("{version}/install")).await?,
            Step::Reconcile { checkpoint, change } => {
                change.apply(&cluster.controller().await?, &checkpoint.name).await?
            }
            Step::WaitForHost(_) | Step::Wait(_) | Step::Finish => {}
        }
        Ok(())
    }
}

/// Sends a request to `/host/releases/PATH` of a host.
async fn call(cluster: &Cluster, host: &str, method: Method, path: &str) -> Result<(), ClusterError> {
    let api = cluster.host(host).await?.api.with_timeout(ACTION_TIMEOUT);
    let response = api.send(method, &format!("/host/releases/{path}")).await;
    response.map_err(|source| ClusterError::Host { host: host.to_owned(), source })
}

impl Update {
    /// Counts an attempt before it starts, because the driver may not live to see its result. Returns `false` if the
    /// step has failed the update instead.
    fn start_attempt(&mut self, step: &Step) -> bool {
        if self.attempt.0 != self.progress {
            self.attempt = (self.progress.clone(), 0);
            self.last_error = None;
        }
        if self.attempt.1 >= MAX_ATTEMPTS && self.failure.is_none() {
            let reason = self.last_error.take().unwrap_or_else(|| "the daemons' logs have the reason".to_owned());
            self.failure = Some(format!("{step} failed {MAX_ATTEMPTS} times: {reason}"));
            self.attempt = Default::default();
            return false;
        }
        self.attempt.1 += 1;
        self.prepare(step);
        true
    }
}
