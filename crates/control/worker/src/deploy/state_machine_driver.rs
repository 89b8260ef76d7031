//! Runs a deployment: performs the effects of the state machine and feeds the resulting events back to it.

use std::sync::Arc;
use std::time::Duration;

use flynn_controller_client::{Client, ClientError};
use flynn_tasks::Backoff;
use flynn_types::controller::{
    DeploymentEvent, DeploymentProgress, Job, JobState, ScaleRequest, ScaleRequestEvent, ScaleRequestState,
};
use sqlx::PgPool;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::database_cluster_client::{ClusterClient, ClusterError};
use super::database_preflight;
use super::failure_report;
use super::phases::PhaseTracker;
use super::queries::{self, AppEvent, Deployment};
use super::rollout_planner::{Change, ObservedState, Plan, Release};
use super::state_machine::{DownJob, Effect, Event, Outcome, State, Timeout, WaitCondition, start, step};
use super::uptime_check;
use crate::queue::{Lease, LeaseError, Notification, QUERY_TIMEOUT, Subscription};

/// How long a rollback waits for the old jobs before it stops the new ones.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often to poll a scale request when no notification arrives.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often to poll a database's peers.
const PEERS_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a database's peers may take to catch up. A longer deploy timeout of the app extends it.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(180);
/// How long a peer may take to copy all data.
const COPY_TIMEOUT: Duration = Duration::from_secs(12 * 3600);
/// How long a step retries while the controller or the database is unreachable. Then the job fails and runs again
/// later.
const RETRY_TIMEOUT: Duration = Duration::from_secs(300);

/// Why a deployment stopped before it finished. A later attempt resumes it.
#[derive(Debug, thiserror::Error)]
pub(super) enum Interrupted {
    /// This worker is shutting down.
    #[error("the worker is shutting down")]
    Stopped,
    #[error(transparent)]
    Lease(#[from] LeaseError),
    #[error("the controller: {0}")]
    Controller(#[source] ClientError),
    #[error("the database: {0}")]
    Database(#[source] sqlx::Error),
    #[error("{}", flynn_types::error::with_causes(.0))]
    Peers(#[source] ClusterError),
}

pub(super) struct Driver {
    pub(super) pool: PgPool,
    pub(super) controller: Client,
    pub(super) lease: Arc<Lease>,
    pub(super) stop: CancellationToken,
    pub(super) subscription: Subscription,
    pub(super) deployment: Deployment,
    pub(super) plan: Plan,
    /// Set if the plan has a database.
    pub(super) cluster: Option<ClusterClient>,
    /// Whether the new release of a singleton database has started once.
    pub(super) preflight_passed: bool,
    /// Whether the new jobs have stayed up long enough. A worker that takes over checks that again.
    pub(super) has_stayed_up: bool,
}

/// The progress of a wait for a scale request or for a database's peers.
struct Wait {
    /// The scale request's id. Empty in a wait for peers.
    request: String,
    after: i64,
    started_at: Instant,
    polled_at: Instant,
    deadline: Instant,
    limit: Timeout,
}

impl Driver {
    /// Runs until the deployment has finished and its job is deleted.
    pub(super) async fn run(mut self, failure: Option<String>) -> Result<(), Interrupted> {
        let is_rolling_back = failure.is_some();
        let (mut state, mut effect) = start(&self.plan, failure);
        let mut wait: Option<Wait> = None;
        let mut peer_is_starting = false;
        let mut phases = PhaseTracker::new(is_rolling_back);
        while state != State::Finished {
            let event = match (effect.take(), state.awaited()) {
                (Some(effect), _) => {
                    wait = None;
                    self.report(phases.before(&self.plan, &effect)).await?;
                    let peer = self.peer_of(&state, &effect);
                    if peer == Some(Release::Old) {
                        self.report_peer_state(Release::Old, JobState::Stopping).await?;
                    }
                    let event = self.perform(effect).await?;
                    match (peer, &event) {
                        (Some(Release::New), Event::Requested(_)) => {
                            peer_is_starting = true;
                            self.report_peer_state(Release::New, JobState::Starting).await?;
                        }
                        (Some(Release::Old), Event::PeerActionDone) => {
                            self.report_peer_state(Release::Old, JobState::Down).await?
                        }
                        _ => {}
                    }
                    event
                }
                (None, Some((awaited, limit))) => {
                    let request = if let WaitCondition::Request(request) = awaited { request } else { "" };
                    let waiting = match wait.take().filter(|wait| wait.request == request) {
                        Some(waiting) => Wait { limit, ..waiting },
                        None => self.start_wait(request, limit, self.drain_allowance(&state)).await?,
                    };
                    match awaited {
                        WaitCondition::Request(_) => self.next_event(wait.insert(waiting)).await?,
                        WaitCondition::Peers => self.poll_peers(wait.insert(waiting)).await?,
                    }
                }
                (None, None) => unreachable!("the state has no effect and waits for nothing: {state:?}"),
            };
            tracing::debug!(deployment = %self.deployment.id, ?state, ?event, "step");
            if matches!(event, Event::ScaleFinished { fulfilled: true, .. }) && std::mem::take(&mut peer_is_starting) {
                self.report_peer_state(Release::New, JobState::Up).await?;
            }
            if let Event::Observed(observed) = &event {
                self.report(phases.observed(&self.plan, observed)).await?;
            }
            (state, effect) = step(&self.plan, state, event);
        }
        Ok(())
    }

    /// Returns the release of the database peer that `effect` starts or stops, if any. Clients get events about it.
    fn peer_of(&self, state: &State, effect: &Effect) -> Option<Release> {
        let database = self.plan.database.as_ref().filter(|_| !matches!(state, State::RollingBack { .. }))?;
        match effect {
            Effect::Leave(_) => Some(Release::Old),
            Effect::Scale(change) if change.release == Release::New => {
                change.counts.contains_key(&database.kind).then_some(Release::New)
            }
            _ => None,
        }
    }

    async fn report_peer_state(&self, release: Release, job_state: JobState) -> Result<(), Interrupted> {
        let release_id = self.deployment.release_id(release);
        let event = DeploymentEvent {
            release_id: release_id.map(|id| id.to_string()).unwrap_or_default(),
            job_type: self.plan.database.as_ref().map(|database| database.kind.clone()).unwrap_or_default(),
            job_state: Some(job_state),
            ..DeploymentEvent::default()
        };
        self.sql(|| queries::report_progress(&self.pool, &self.deployment, event.clone().into())).await
    }

    async fn report(&self, progress: Option<DeploymentProgress>) -> Result<(), Interrupted> {
        let Some(progress) = progress.filter(|_| self.plan.is_user_app) else { return Ok(()) };
        self.sql(|| queries::report_progress(&self.pool, &self.deployment, progress.clone())).await
    }

    /// Returns the time that a wait gets beyond its timeout, because old jobs finish their requests first. New jobs wait for
    /// that only if they need the volumes of the old ones.
    fn drain_allowance(&self, state: &State) -> Duration {
        let needs_volumes = !self.plan.exclusive.is_empty() || !self.plan.rolling.is_empty();
        match state {
            State::Waiting { scales_up, .. } if !scales_up || needs_volumes => self.plan.drain_timeout,
            State::Restoring { .. } if needs_volumes => self.plan.drain_timeout,
            _ => Duration::ZERO,
        }
    }

    async fn observe(&self) -> Result<ObservedState, Interrupted> {
        let stop_timeout = self.timeout(Timeout::Step) + self.plan.drain_timeout;
        let mut observed = self.sql(|| queries::observe(&self.pool, &self.deployment, stop_timeout)).await?;
        observed.has_stayed_up = self.has_stayed_up;
        if let Some(cluster) = &self.cluster {
            let (old, new) = (self.deployment.old_release.as_ref(), &self.deployment.new_release);
            let peers = self.retry(|_| true, || cluster.observe(old, new)).await;
            observed.peers = peers.map_err(Interrupted::Peers)?;
            observed.preflight_passed = self.preflight_passed;
        }
        Ok(observed)
    }

    /// Sleeps for one poll interval and observes again. Time spent copying data counts only after [`COPY_TIMEOUT`].
    async fn poll_peers(&self, wait: &mut Wait) -> Result<Event, Interrupted> {
        let now = Instant::now();
        if now >= wait.deadline {
            return Ok(Event::TimedOut(self.timeout(wait.limit).as_secs()));
        }
        if wait.limit == Timeout::Copying && wait.started_at.elapsed() < COPY_TIMEOUT {
            wait.deadline += now - std::mem::replace(&mut wait.polled_at, now);
        }
        wait.polled_at = now;
        if self.stop.run_until_cancelled(tokio::time::sleep(PEERS_POLL_INTERVAL)).await.is_none() {
            return Err(Interrupted::Stopped);
        }
        self.lease.ensure_valid().await?;
        self.observe().await.map(Event::Observed)
    }

    /// Sends a request to a database peer. Retries until the step's timeout, then treats the failure as permanent.
    async fn call_peer<F>(&self, request: impl Fn() -> F) -> Result<Event, Interrupted>
    where
        F: Future<Output = Result<(), ClusterError>>,
    {
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        let limit = self.timeout(Timeout::Step);
        match flynn_tasks::retry(backoff, limit, &self.stop, |_| true, request).await {
            Ok(()) => Ok(Event::PeerActionDone),
            Err(_) if self.stop.is_cancelled() => Err(Interrupted::Stopped),
            Err(err) => Ok(Event::Refused(flynn_types::error::with_causes(&err))),
        }
    }

    async fn perform(&mut self, effect: Effect) -> Result<Event, Interrupted> {
        if self.stop.is_cancelled() {
            return Err(Interrupted::Stopped);
        }
        self.lease.ensure_valid().await?;
        match effect {
            Effect::Observe => {
                if self.plan.is_user_app {
                    self.plan.counts = self.sql(|| queries::present_counts(&self.pool, &self.deployment)).await?;
                }
                self.observe().await.map(Event::Observed)
            }
            Effect::Scale(change) => self.scale(change).await,
            Effect::Switch => {
                let app = self.deployment.app.to_string();
                let release = self.deployment.new_release.to_string();
                let current = self.call_controller(async || self.controller.app(&app).await).await?;
                match current {
                    Ok(Some(app)) if app.release_id == release => return Ok(Event::Switched),
                    Ok(Some(_)) => {}
                    Ok(None) => return Ok(Event::Refused("the app was deleted".into())),
                    Err(reason) => return Ok(Event::Refused(reason)),
                }
                let id = self.deployment.id.to_string();
                let set = self
                    .call_controller(async || self.controller.switch_app_release(&app, &release, &id).await)
                    .await?;
                match set {
                    Ok(()) => Ok(Event::Switched),
                    Err(_) if self.sql(|| queries::is_cancelled(&self.pool, &self.deployment.id)).await? => {
                        Ok(Event::Cancelled)
                    }
                    Err(reason) => Ok(Event::Refused(reason)),
                }
            }
            Effect::SaveFailure { reason, failed_job } => {
                let reason = failure_report::with_details(self, reason, failed_job.as_ref()).await;
                self.sql(|| queries::save_failure(&self.pool, &self.deployment.id, &reason))
                    .await
                    .map(Event::FailureSaved)
            }
            Effect::RemoveFormation => {
                let app = self.deployment.app.to_string();
                let release = self.deployment.new_release.to_string();
                let removed =
                    self.call_controller(async || self.controller.delete_formation(&app, &release).await).await?;
                Ok(removed.map_or_else(Event::Refused, |_| Event::Removed))
            }
            Effect::Leave(peer) => {
                let Some(cluster) = &self.cluster else { return Ok(Event::PeerActionDone) };
                self.call_peer(|| cluster.leave(&peer)).await
            }
            Effect::Preflight => {
                let Some((cluster, database)) = self.cluster.as_ref().zip(self.plan.database.as_ref()) else {
                    return Ok(Event::PeerActionDone);
                };
                cluster.stop_preflight_jobs().await.map_err(Interrupted::Peers)?; // a killed worker may have left one
                let result = database_preflight::run(self, cluster, database).await?;
                self.preflight_passed = result.is_ok();
                Ok(result.map_or_else(Event::Refused, |()| Event::PeerActionDone))
            }
            Effect::CheckUptime => {
                let event = uptime_check::run(self).await?;
                self.has_stayed_up = event == Event::StayedUp;
                Ok(event)
            }
            Effect::Finish(outcome) => {
                tracing::info!(deployment = %self.deployment.id, ?outcome, "deployment finished");
                let finish = || async {
                    match queries::finish(&self.pool, &self.deployment, &outcome, &self.lease).await {
                        Err(LeaseError::Database(err)) => Err(err),
                        result => Ok(result),
                    }
                };
                self.sql(finish).await??;
                if let Outcome::Failed(reason) = &outcome {
                    let reason = reason.lines().next().unwrap_or_default();
                    flynn_app_log::write(self.deployment.app.as_str(), format!("the deployment failed: {reason}"));
                }
                Ok(Event::Finished)
            }
        }
    }

    async fn scale(&self, change: Change) -> Result<Event, Interrupted> {
        let release = self.deployment.release_id(change.release);
        let Some(release) = release else { return Ok(Event::Refused("there is no old release".into())) };
        let request = ScaleRequest {
            app_id: self.deployment.app.to_string(),
            release_id: release.to_string(),
            new_processes: Some(change.counts),
            new_tags: change.tags,
            ..ScaleRequest::default()
        };
        let accepted = self.call_controller(async || self.controller.scale(&request).await).await?;
        Ok(accepted.map_or_else(Event::Refused, |request| Event::Requested(request.id)))
    }

    async fn start_wait(&self, request: &str, limit: Timeout, allowance: Duration) -> Result<Wait, Interrupted> {
        let started_at = Instant::now();
        let deadline = started_at + self.timeout(limit) + allowance;
        let after = match request {
            "" => 0,
            request => self.sql(|| queries::first_event_id(&self.pool, request)).await?,
        };
        Ok(Wait { request: request.to_owned(), after, started_at, polled_at: started_at, deadline, limit })
    }

    pub(super) fn timeout(&self, limit: Timeout) -> Duration {
        match limit {
            Timeout::Step | Timeout::RollingBack => Duration::from_secs(self.deployment.timeout_seconds),
            Timeout::Restoring => RESTORE_TIMEOUT,
            Timeout::Settling | Timeout::Copying => {
                SETTLE_TIMEOUT.max(Duration::from_secs(self.deployment.timeout_seconds))
            }
        }
    }

    /// Waits for the next event that concerns `wait`. Events are read in id order, so none is missed or repeated after
    /// a database outage.
    async fn next_event(&mut self, wait: &mut Wait) -> Result<Event, Interrupted> {
        loop {
            if self.stop.is_cancelled() {
                return Err(Interrupted::Stopped);
            }
            let app = &self.deployment.app;
            let page = self.sql(|| queries::app_events(&self.pool, app, wait.after)).await?;
            for app_event in page {
                wait.after = app_event.id;
                if let Some(event) = self.event(&app_event, &wait.request) {
                    return Ok(event);
                }
            }
            if let Ok(request) = wait.request.parse::<Uuid>()
                && let Some(fulfilled) = self.sql(|| queries::scale_request_result(&self.pool, request)).await?
            {
                return Ok(Event::ScaleFinished { request: wait.request.clone(), fulfilled });
            }
            let may_be_cancelled = wait.limit == Timeout::Step;
            if may_be_cancelled && self.sql(|| queries::is_cancelled(&self.pool, &self.deployment.id)).await? {
                return Ok(Event::Cancelled);
            }
            if Instant::now() >= wait.deadline {
                return Ok(Event::TimedOut((wait.deadline - wait.started_at).as_secs()));
            }
            let pause = POLL_INTERVAL.min(wait.deadline.saturating_duration_since(Instant::now()));
            let relevant = [Notification::Event(app.clone()), Notification::Jobs];
            tokio::select! {
                () = self.stop.cancelled() => {}
                () = self.subscription.wait(|notification| relevant.contains(notification)) => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    fn event(&self, app_event: &AppEvent, awaited: &str) -> Option<Event> {
        if !app_event.is_job {
            if app_event.object_id != awaited {
                return None;
            }
            let ScaleRequestEvent { request, error } = serde_json::from_str(app_event.data.get()).ok()?;
            let (request, state) = (awaited.to_owned(), request.state);
            return match state {
                ScaleRequestState::Pending if error.is_empty() => None,
                ScaleRequestState::Pending => Some(Event::Stuck { request, reason: error }),
                state => Some(Event::ScaleFinished { request, fulfilled: state == ScaleRequestState::Complete }),
            };
        }
        let job: Job = serde_json::from_str(app_event.data.get()).ok()?;
        if !job.state.is_some_and(JobState::is_terminal) || job.kind.is_empty() {
            return None;
        }
        let is_new = job.release_id == self.deployment.new_release.as_str();
        let release = if is_new { Release::New } else { Release::Old };
        let error = job.host_error.filter(|error| !error.is_empty());
        let restarts = job.restarts.unwrap_or_default();
        Some(Event::Down(DownJob {
            release,
            kind: job.kind,
            job: job.id.parse().ok(),
            error,
            exit_status: job.exit_status,
            restarts,
        }))
    }

    /// Retries a query while the database is unreachable.
    pub(super) async fn sql<T, F>(&self, query: impl FnMut() -> F) -> Result<T, Interrupted>
    where
        F: Future<Output = Result<T, sqlx::Error>>,
    {
        let mut query = query;
        let attempt = || {
            // A query to a dead host would hang.
            let response = tokio::time::timeout(QUERY_TIMEOUT, query());
            async { response.await.unwrap_or(Err(sqlx::Error::PoolTimedOut)) }
        };
        self.retry(|_| true, attempt).await.map_err(Interrupted::Database)
    }

    /// Retries a request while the controller is unreachable. The inner error is a refusal by the controller.
    pub(super) async fn call_controller<T, F>(
        &self,
        request: impl FnMut() -> F,
    ) -> Result<Result<T, String>, Interrupted>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        match self.retry(ClientError::is_retryable, request).await {
            Ok(response) => Ok(Ok(response)),
            Err(err) if err.is_retryable() => Err(Interrupted::Controller(err)),
            Err(err) => Ok(Err(err.to_string())),
        }
    }

    async fn retry<T, E, F>(&self, is_retryable: impl Fn(&E) -> bool, work: impl FnMut() -> F) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        flynn_tasks::retry(backoff, RETRY_TIMEOUT, &self.stop, is_retryable, work).await
    }
}
