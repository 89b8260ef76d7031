//! Performs a peer's effects, and holds those that are in flight.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use flynn_types::discoverd::Instance;
use flynn_types::sirenia::{Config, Role};
use tokio::time::Instant;
use tracing::{debug, warn};

use super::{Backends, GenerationStore};
use crate::{Effect, Event, FenceFailure, Position, RETRY_DELAY};

/// Client writes are blocked for as long as fencing takes.
const FENCE_TIMEOUT: Duration = Duration::from_secs(30);

type Operation<P> = Pin<Box<dyn Future<Output = Event<P>> + Send>>;

pub(super) struct EffectRunner<P> {
    backends: Backends<P>,
    /// The operation in flight. A new one cancels it.
    operation: Option<Operation<P>>,
    /// The configuration that is being applied, or was applied last.
    config: Option<Config>,
    /// Waits for the downstream and opens the primary for writes.
    opening: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    synced: bool,
    timer: Option<Instant>,
}

impl<P: Position> EffectRunner<P> {
    pub(super) fn new(backends: Backends<P>) -> Self {
        Self { backends, operation: None, config: None, opening: None, synced: false, timer: None }
    }

    pub(super) fn config(&self) -> Option<&Config> {
        self.config.as_ref()
    }

    /// Returns the downstream, once it has caught up.
    pub(super) fn synced_downstream(&self) -> Option<&Instance> {
        self.config.as_ref().filter(|_| self.synced)?.downstream.as_ref()
    }

    /// Starts an effect, and awaits it if later effects depend on it. Returns the reason if the peer must exit.
    pub(super) async fn start(&mut self, effect: Effect<P>) -> Option<&'static str> {
        match effect {
            Effect::SaveGeneration(generation) => save_generation(self.backends.generations.clone(), generation).await,
            Effect::Fence { ticket, at_least } => {
                self.cancel_all();
                let database = self.backends.database.clone();
                self.operation = Some(Box::pin(async move {
                    let fence = tokio::time::timeout(FENCE_TIMEOUT, database.fence(&at_least)).await;
                    let timed_out =
                        |_| Err(FenceFailure::Failed(format!("timed out after {} s", FENCE_TIMEOUT.as_secs())));
                    Event::Fenced(ticket, fence.unwrap_or_else(timed_out))
                }));
            }
            Effect::Write { ticket, index, cluster, leader } => {
                let discovery = self.backends.discovery.clone();
                self.operation =
                    Some(Box::pin(
                        async move { Event::Written(ticket, discovery.write(index, &cluster, &leader).await) },
                    ));
            }
            Effect::Configure { ticket, config } => {
                self.cancel_all();
                self.config = Some((*config).clone());
                let database = self.backends.database.clone();
                self.operation =
                    Some(Box::pin(async move { Event::Configured(ticket, database.configure(&config).await) }));
            }
            Effect::Retry => self.timer = Some(Instant::now() + RETRY_DELAY),
            Effect::Deregister => self.backends.discovery.deregister().await,
            Effect::Fail(reason) => return Some(reason),
        }
        None
    }

    fn cancel_all(&mut self) {
        (self.operation, self.opening, self.synced) = (None, None, false);
    }

    /// Waits until an effect completes and returns its event, if it has one. Cancel safe, because `self` owns the
    /// futures.
    pub(super) async fn next(&mut self) -> Option<Event<P>> {
        let timer = self.timer;
        tokio::select! {
            event = wait_for(&mut self.operation) => {
                self.operation = None;
                if let Event::Configured(_, Ok(())) = &event {
                    self.opening = self.config.as_ref().and_then(|config| self.opening(config.clone()));
                }
                Some(event)
            }
            () = wait_for(&mut self.opening) => {
                (self.opening, self.synced) = (None, true);
                None
            }
            () = async { tokio::time::sleep_until(timer.expect("there is one")).await }, if timer.is_some() => {
                self.timer = None;
                Some(Event::Timer)
            }
        }
    }

    fn opening(&self, config: Config) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>> {
        let is_primary = config.role == Role::Primary;
        if !config.role.runs() || (config.downstream.is_none() && !is_primary) {
            return None;
        }
        let database = self.backends.database.clone();
        Some(Box::pin(async move {
            loop {
                let caught_up = match &config.downstream {
                    Some(_) => database.caught_up(&config).await,
                    None => Ok(()),
                };
                let done = match caught_up {
                    Ok(()) if is_primary => database.open().await,
                    other => other,
                };
                let Err(reason) = done else { return };
                debug!(reason, "the downstream is not caught up yet");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }))
    }
}

/// Awaits the future, or waits forever if there is none.
async fn wait_for<T>(future: &mut Option<Pin<Box<dyn Future<Output = T> + Send>>>) -> T {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}

/// Retries forever: a peer that acts in an unsaved generation could follow an older one after a restart.
async fn save_generation(store: Arc<dyn GenerationStore>, generation: u64) {
    while let Err(err) = store.save_generation(generation).await {
        warn!(generation, %err, "cannot save the generation to the volume: the peer is blocked until this succeeds");
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
