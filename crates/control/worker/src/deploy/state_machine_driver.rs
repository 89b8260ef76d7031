//! Carries a deployment out: does what the state machine says, and tells it what happened.

use std::sync::Arc;
use std::time::Duration;

use flynn_controller_client::{Client, ClientError};
use flynn_http::Backoff;
use flynn_types::controller::{DeploymentEvent, Job, JobState, ScaleRequest, ScaleRequestEvent, ScaleRequestState};
use sqlx::PgPool;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::cluster::{Cluster, ClusterError};
use super::database_preflight;
use super::failure_report;
use super::next::{Change, ObservedState, Plan, Release};
use super::step::{Awaited, Down, Effect, Event, Limit, State, begin, step};
use super::store::{self, AppEvent, Deployment};
use crate::queue::{Lease, LeaseError, Notification, QUERY_TIMEOUT, Subscription};

/// How long old jobs may take to come back before the new ones go.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often it is looked whether what is waited for has come, when nothing is heard of.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The same of a database's peers.
const PEERS_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a database's peers may take to have everything, at least: a large one takes as long as its app's deployments
/// may.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(180);
/// The same while a peer gets a copy of all data.
const COPY_TIMEOUT: Duration = Duration::from_secs(12 * 3600);
/// How long the controller or the database may be away within a step; then the job is tried again later.
const RETRY_TIMEOUT: Duration = Duration::from_secs(300);

/// Why a deployment is not over, and goes on later.
#[derive(Debug, thiserror::Error)]
pub(super) enum Paused {
    /// This worker is to end.
    #[error("the worker ends")]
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
    /// Of the plan's database.
    pub(super) cluster: Option<Cluster>,
    /// Whether the new release of a single database has started once.
    pub(super) tried: bool,
}

/// Where in the events a wait is.
struct Wait {
    /// Empty for one that only looks.
    request: String,
    after: i64,
    began: Instant,
    /// Last time.
    looked: Instant,
    until: Instant,
    limit: Limit,
}

impl Driver {
    /// Until the deployment is over, its job included.
    pub(super) async fn run(mut self, failure: Option<String>) -> Result<(), Paused> {
        let (mut state, mut effect) = begin(&self.plan, failure);
        let mut wait: Option<Wait> = None;
        let mut starts = false;
        while state != State::Over {
            let event = match (effect.take(), state.awaited()) {
                (Some(effect), _) => {
                    wait = None;
                    let peer = self.peer_of(&state, &effect);
                    if peer == Some(Release::Old) {
                        self.tell(Release::Old, JobState::Stopping).await?;
                    }
                    let event = self.perform(effect).await?;
                    match (peer, &event) {
                        (Some(Release::New), Event::Requested(_)) => {
                            starts = true;
                            self.tell(Release::New, JobState::Starting).await?;
                        }
                        (Some(Release::Old), Event::Told) => self.tell(Release::Old, JobState::Down).await?,
                        _ => {}
                    }
                    event
                }
                (None, Some((awaited, limit))) => {
                    let request = if let Awaited::Request(request) = awaited { request } else { "" };
                    let waiting = match wait.take().filter(|wait| wait.request == request) {
                        Some(waiting) => Wait { limit, ..waiting },
                        None => self.begin_wait(request, limit).await?,
                    };
                    match awaited {
                        Awaited::Request(_) => self.next_event(wait.insert(waiting)).await?,
                        Awaited::Peers => self.look_again(wait.insert(waiting)).await?,
                    }
                }
                (None, None) => unreachable!("the machine waits for nobody: {state:?}"),
            };
            tracing::debug!(deployment = %self.deployment.id, ?state, ?event, "step");
            if matches!(event, Event::Ended { fulfilled: true, .. }) && std::mem::take(&mut starts) {
                self.tell(Release::New, JobState::Up).await?;
            }
            (state, effect) = step(&self.plan, state, event);
        }
        Ok(())
    }

    /// Whether a peer of a database comes or goes by the effect, and of which release it is. Clients are told.
    fn peer_of(&self, state: &State, effect: &Effect) -> Option<Release> {
        let database = self.plan.database.as_ref().filter(|_| !matches!(state, State::Returning { .. }))?;
        match effect {
            Effect::Leave(_) => Some(Release::Old),
            Effect::Scale(change) if change.release == Release::New => {
                change.counts.contains_key(&database.kind).then_some(Release::New)
            }
            _ => None,
        }
    }

    async fn tell(&self, release: Release, job_state: JobState) -> Result<(), Paused> {
        let of = match release {
            Release::Old => self.deployment.old_release,
            Release::New => Some(self.deployment.new_release),
        };
        let event = DeploymentEvent {
            release_id: of.map(|id| id.to_string()).unwrap_or_default(),
            job_type: self.plan.database.as_ref().map(|database| database.kind.clone()).unwrap_or_default(),
            job_state: Some(job_state),
            ..DeploymentEvent::default()
        };
        self.sql(|| store::tell(&self.pool, &self.deployment, event.clone())).await
    }

    async fn look(&self) -> Result<ObservedState, Paused> {
        let mut seen = self.sql(|| store::look(&self.pool, &self.deployment)).await?;
        if let Some(cluster) = &self.cluster {
            let (old, new) = (self.deployment.old_release, self.deployment.new_release);
            let look = self.patiently(|_| true, || cluster.look(old, new)).await;
            seen.peers = look.map_err(Paused::Peers)?;
            seen.tried = self.tried;
        }
        Ok(seen)
    }

    /// After a while, how it is now. Time in which data is copied counts for little.
    async fn look_again(&self, wait: &mut Wait) -> Result<Event, Paused> {
        let now = Instant::now();
        if now >= wait.until {
            return Ok(Event::TimedOut(self.length(wait.limit).as_secs()));
        }
        if wait.limit == Limit::Copying && wait.began.elapsed() < COPY_TIMEOUT {
            wait.until += now - std::mem::replace(&mut wait.looked, now);
        }
        wait.looked = now;
        if self.stop.run_until_cancelled(tokio::time::sleep(PEERS_POLL_INTERVAL)).await.is_none() {
            return Err(Paused::Stopped);
        }
        self.lease.ensure().await?;
        self.look().await.map(Event::Seen)
    }

    /// Has something done with a database's peer. What does not work for long will not work at all.
    async fn tell_peer<F>(&self, tell: impl Fn() -> F) -> Result<Event, Paused>
    where
        F: Future<Output = Result<(), ClusterError>>,
    {
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        let limit = self.length(Limit::Step);
        match flynn_http::retry(backoff, limit, &self.stop, |_| true, tell).await {
            Ok(()) => Ok(Event::Told),
            Err(_) if self.stop.is_cancelled() => Err(Paused::Stopped),
            Err(err) => Ok(Event::Refused(flynn_types::error::with_causes(&err))),
        }
    }

    async fn perform(&mut self, effect: Effect) -> Result<Event, Paused> {
        if self.stop.is_cancelled() {
            return Err(Paused::Stopped);
        }
        self.lease.ensure().await?;
        match effect {
            Effect::Look => self.look().await.map(Event::Seen),
            Effect::Scale(change) => self.scale(change).await,
            Effect::Switch => {
                let (app, release) = (self.deployment.app.to_string(), self.deployment.new_release.to_string());
                let known = self.ask(async || self.controller.app(&app).await).await?;
                match known {
                    Ok(Some(app)) if app.release_id == release => return Ok(Event::Switched),
                    Ok(Some(_)) => {}
                    Ok(None) => return Ok(Event::Refused("the app is gone".into())),
                    Err(reason) => return Ok(Event::Refused(reason)),
                }
                let id = self.deployment.id.to_string();
                let set = self.ask(async || self.controller.switch_app_release(&app, &release, &id).await).await?;
                match set {
                    Ok(()) => Ok(Event::Switched),
                    Err(_) if self.sql(|| store::is_cancelled(&self.pool, self.deployment.id)).await? => {
                        Ok(Event::Cancelled)
                    }
                    Err(reason) => Ok(Event::Refused(reason)),
                }
            }
            Effect::Save { reason, culprit } => {
                let reason = failure_report::with(self, reason, culprit.as_ref()).await;
                self.sql(|| store::save_failure(&self.pool, self.deployment.id, &reason)).await.map(Event::Saved)
            }
            Effect::Remove => {
                let (app, release) = (self.deployment.app.to_string(), self.deployment.new_release.to_string());
                let removed = self.ask(async || self.controller.delete_formation(&app, &release).await).await?;
                Ok(removed.map_or_else(Event::Refused, |_| Event::Removed))
            }
            Effect::Leave(peer) => {
                let Some(cluster) = &self.cluster else { return Ok(Event::Told) };
                self.tell_peer(|| cluster.leave(&peer)).await
            }
            Effect::Try => {
                let Some((cluster, database)) = self.cluster.as_ref().zip(self.plan.database.as_ref()) else {
                    return Ok(Event::Told);
                };
                cluster.end_trials().await.map_err(Paused::Peers)?; // of a worker that was killed
                let tried = database_preflight::run(self, cluster, database).await?;
                self.tried = tried.is_ok();
                Ok(tried.map_or_else(Event::Refused, |()| Event::Told))
            }
            Effect::Finish(outcome) => {
                tracing::info!(deployment = %self.deployment.id, ?outcome, "deployment is over");
                let finish = || async {
                    match store::finish(&self.pool, &self.deployment, &outcome, &self.lease).await {
                        Err(LeaseError::Database(err)) => Err(err),
                        ended => Ok(ended),
                    }
                };
                self.sql(finish).await??;
                Ok(Event::Finished)
            }
        }
    }

    async fn scale(&self, change: Change) -> Result<Event, Paused> {
        let release = match change.release {
            Release::Old => self.deployment.old_release,
            Release::New => Some(self.deployment.new_release),
        };
        let Some(release) = release else { return Ok(Event::Refused("there is no old release".into())) };
        let request = ScaleRequest {
            app_id: self.deployment.app.to_string(),
            release_id: release.to_string(),
            new_processes: Some(change.counts),
            new_tags: change.tags,
            ..ScaleRequest::default()
        };
        let accepted = self.ask(async || self.controller.scale(&request).await).await?;
        Ok(accepted.map_or_else(Event::Refused, |request| Event::Requested(request.id)))
    }

    async fn begin_wait(&self, request: &str, limit: Limit) -> Result<Wait, Paused> {
        let began = Instant::now();
        let until = began + self.length(limit);
        let after = match request {
            "" => 0,
            request => self.sql(|| store::begin_of(&self.pool, request)).await?,
        };
        Ok(Wait { request: request.to_owned(), after, began, looked: began, until, limit })
    }

    pub(super) fn length(&self, limit: Limit) -> Duration {
        match limit {
            Limit::Step | Limit::Returning => Duration::from_secs(self.deployment.timeout_seconds),
            Limit::Restoring => RESTORE_TIMEOUT,
            Limit::Settling | Limit::Copying => {
                SETTLE_TIMEOUT.max(Duration::from_secs(self.deployment.timeout_seconds))
            }
        }
    }

    /// The next thing that happens to what is waited for. Events are read by id, so that none is missed and none comes
    /// twice, however long the database was away.
    async fn next_event(&mut self, wait: &mut Wait) -> Result<Event, Paused> {
        loop {
            if self.stop.is_cancelled() {
                return Err(Paused::Stopped);
            }
            let app = self.deployment.app;
            let told = self.sql(|| store::told(&self.pool, app, wait.after)).await?;
            for told in told {
                wait.after = told.id;
                if let Some(event) = self.event(&told, &wait.request) {
                    return Ok(event);
                }
            }
            if let Ok(request) = wait.request.parse::<Uuid>()
                && let Some(fulfilled) = self.sql(|| store::ended(&self.pool, request)).await?
            {
                return Ok(Event::Ended { request: wait.request.clone(), fulfilled });
            }
            let may_be_cancelled = wait.limit == Limit::Step;
            if may_be_cancelled && self.sql(|| store::is_cancelled(&self.pool, self.deployment.id)).await? {
                return Ok(Event::Cancelled);
            }
            if Instant::now() >= wait.until {
                return Ok(Event::TimedOut(self.length(wait.limit).as_secs()));
            }
            let pause = POLL_INTERVAL.min(wait.until.saturating_duration_since(Instant::now()));
            tokio::select! {
                () = self.stop.cancelled() => {}
                () = self.subscription.wait(|heard| heard == Notification::Event(app) || heard == Notification::Jobs) => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    fn event(&self, told: &AppEvent, awaited: &str) -> Option<Event> {
        if !told.is_job {
            if told.object_id != awaited {
                return None;
            }
            let ScaleRequestEvent { request, error } = serde_json::from_str(told.data.get()).ok()?;
            let (request, state) = (awaited.to_owned(), request.state);
            return match state {
                ScaleRequestState::Pending if error.is_empty() => None,
                ScaleRequestState::Pending => Some(Event::Stuck { request, reason: error }),
                state => Some(Event::Ended { request, fulfilled: state == ScaleRequestState::Complete }),
            };
        }
        let job: Job = serde_json::from_str(told.data.get()).ok()?;
        if !job.state.is_some_and(JobState::is_terminal) || job.kind.is_empty() {
            return None;
        }
        let is_new = job.release_id == self.deployment.new_release.to_string();
        let release = if is_new { Release::New } else { Release::Old };
        let error = job.host_error.filter(|error| !error.is_empty());
        let restarts = job.restarts.unwrap_or_default();
        Some(Event::Down(Down { release, kind: job.kind, job: job.id, error, exit_status: job.exit_status, restarts }))
    }

    /// Repeats a query while the database is away.
    pub(super) async fn sql<T, F>(&self, query: impl FnMut() -> F) -> Result<T, Paused>
    where
        F: Future<Output = Result<T, sqlx::Error>>,
    {
        let mut query = query;
        let attempt = || {
            // A server whose host is gone says nothing.
            let answer = tokio::time::timeout(QUERY_TIMEOUT, query());
            async { answer.await.unwrap_or(Err(sqlx::Error::PoolTimedOut)) }
        };
        self.patiently(|_| true, attempt).await.map_err(Paused::Database)
    }

    /// Repeats a request while the controller is away. What it refuses is an answer.
    pub(super) async fn ask<T, F>(&self, request: impl FnMut() -> F) -> Result<Result<T, String>, Paused>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        match self.patiently(ClientError::is_retryable, request).await {
            Ok(answer) => Ok(Ok(answer)),
            Err(err) if err.is_retryable() => Err(Paused::Controller(err)),
            Err(err) => Ok(Err(err.to_string())),
        }
    }

    async fn patiently<T, E, F>(&self, may_pass: impl Fn(&E) -> bool, work: impl FnMut() -> F) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        flynn_http::retry(backoff, RETRY_TIMEOUT, &self.stop, may_pass, work).await
    }
}
