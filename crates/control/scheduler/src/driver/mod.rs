//! Feeds events to a [`World`] and performs the planned actions.
//!
//! One task owns the world. Streams and requests run in their own tasks and only send events, so an unreachable host
//! blocks nothing.

mod api;
mod clock;
mod controller;
mod debug_state;
mod discovery;
mod effects;
mod hosts;
mod routers;
mod write_limit;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use flynn_discoverd_client::InstanceWatcher;
use flynn_types::discoverd::Instance;
use flynn_types::id::HostId;
use flynn_types::secret::Secret;
use serde_json::Value;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
use tracing::{debug, info};

use crate::world::TAKE_OVER_TIMEOUT;
use crate::{Event, World, plan};
use clock::Clock;
use effects::Effects;
use hosts::Streams;

/// Senders wait while the event queue is full.
const QUEUE_CAPACITY: usize = 4096;
/// The maximum number of events applied before the next plan.
const MAX_BATCH: usize = 1024;
/// Every change arrives from every router. Only this many batches of their events are queued, so that other events get through.
const QUEUED_ROUTER_BATCHES: usize = 4;
/// The maximum number of consecutive plans before events are applied again.
const MAX_PLAN_ROUNDS: usize = 8;

pub use api::{router, rules};

/// The name of schedulers in discovery.
pub const SERVICE: &str = "controller-scheduler";

/// The settings and clients of a scheduler.
pub struct Config {
    pub discoverd: flynn_discoverd_client::Client,
    pub controller: flynn_controller_client::Client,
    /// The key of the host API, if hosts require one.
    pub host_auth_key: Option<Secret>,
    /// This scheduler in discovery.
    pub instance: Instance,
    /// The job that runs it.
    pub job_id: String,
    /// Makes ids of new jobs different from those of other schedulers.
    pub seed: u128,
}

/// Queries the state of a running scheduler. Cheap to clone.
#[derive(Clone)]
pub struct Handle(mpsc::Sender<Input>);

impl Handle {
    async fn placement(&self, memory: i64) -> Option<Vec<HostId>> {
        let (response, hosts) = oneshot::channel();
        self.0.send(Input::Placement { memory, response }).await.ok()?;
        hosts.await.ok()
    }

    async fn requests_in_flight(&self) -> Option<BTreeMap<String, f64>> {
        let (response, requests) = oneshot::channel();
        self.0.send(Input::RequestsInFlight(response)).await.ok()?;
        requests.await.ok()
    }

    async fn send(&self, event: Event) {
        let _ = self.0.send(Input::Event(Box::new(event))).await; // closed at shutdown
    }

    /// Returns the body of `GET /debug/state`, or `None` if the scheduler has shut down.
    pub async fn state(&self) -> Option<Value> {
        let (sender, response) = oneshot::channel();
        self.0.send(Input::State(sender)).await.ok()?;
        response.await.ok()
    }
}

enum Input {
    Event(Box<Event>),
    RouterBatch { events: Vec<Event>, _slot: OwnedSemaphorePermit },
    State(oneshot::Sender<Value>),
    RequestsInFlight(oneshot::Sender<BTreeMap<String, f64>>),
    Placement { memory: i64, response: oneshot::Sender<Vec<HostId>> },
}

/// The event queue, and the tasks that send to it.
#[derive(Clone)]
struct Inbox {
    sender: mpsc::Sender<Input>,
    router_slots: Arc<Semaphore>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Inbox {
    /// Waits while the queue is full.
    async fn put(&self, event: Event) {
        let _ = self.sender.send(Input::Event(Box::new(event))).await; // closed at shutdown
    }

    /// Waits while [`QUEUED_ROUTER_BATCHES`] are queued.
    async fn put_router_batch(&self, events: Vec<Event>) {
        let Ok(slot) = Arc::clone(&self.router_slots).acquire_owned().await else { return };
        let _ = self.sender.send(Input::RouterBatch { events, _slot: slot }).await; // closed at shutdown
    }

    /// Spawns a task that is cancelled at shutdown.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(task));
    }

    /// Spawns a task that is cancelled at shutdown or when the guard is dropped.
    fn spawn_guarded(&self, task: impl Future<Output = ()> + Send + 'static) -> DropGuard {
        let stop = self.stop.child_token();
        self.tasks.spawn(stop.clone().run_until_cancelled_owned(task));
        stop.drop_guard()
    }
}

/// A scheduler that is about to run.
pub struct Scheduler {
    config: Config,
    inbox: Inbox,
    inputs: mpsc::Receiver<Input>,
}

impl Scheduler {
    /// Creates a scheduler that shuts down when `stop` is cancelled.
    pub fn new(config: Config, stop: &CancellationToken) -> Self {
        let (sender, inputs) = mpsc::channel(QUEUE_CAPACITY);
        let router_slots = Arc::new(Semaphore::new(QUEUED_ROUTER_BATCHES));
        let inbox = Inbox { sender, router_slots, stop: stop.child_token(), tasks: TaskTracker::new() };
        Self { config, inbox, inputs }
    }

    pub fn handle(&self) -> Handle {
        Handle(self.inbox.sender.clone())
    }

    /// Schedules until stopped, then deregisters from discovery. Abandons requests in flight.
    pub async fn run(self) {
        let Self { config, inbox, inputs } = self;
        let clock = Clock::start();
        discovery::watch_hosts(&inbox, &config.discoverd);
        controller::follow(&inbox, &config.controller, clock);
        routers::watch(&inbox, &config);
        let effects = Effects::new(&inbox, &config, clock);
        let mut driver = Driver {
            world: World::new(config.seed),
            clock,
            inbox: inbox.clone(),
            streams: Streams::new(&inbox, &config),
            services: BTreeMap::new(),
            instance_watcher: InstanceWatcher::start(config.discoverd.clone()),
            effects,
            registration: None,
            config,
        };
        driver.run(inputs).await;
        inbox.stop.cancel();
        if let Some(registration) = driver.registration {
            registration.deregister().await;
        }
        inbox.tasks.close();
        inbox.tasks.wait().await;
    }
}

struct Driver {
    world: World,
    clock: Clock,
    inbox: Inbox,
    streams: Streams,
    /// The watched services. Dropping a guard stops its watch.
    services: BTreeMap<String, DropGuard>,
    instance_watcher: InstanceWatcher,
    effects: Effects,
    registration: Option<flynn_discoverd_client::Registration>,
    config: Config,
}

impl Driver {
    async fn run(&mut self, mut inputs: mpsc::Receiver<Input>) {
        let mut batch = Vec::new();
        let started_at = self.clock.now();
        loop {
            let now = self.clock.now();
            let delay = self.world.next_wake().map_or(Duration::from_secs(1), |at| at.since(now));
            // Wake at least once a second, because some conditions depend on time alone.
            let delay = delay.clamp(Duration::from_millis(1), Duration::from_secs(1));
            tokio::select! {
                () = self.inbox.stop.cancelled() => return,
                received = inputs.recv_many(&mut batch, MAX_BATCH) => if received == 0 { return },
                () = tokio::time::sleep(delay) => {}
            }
            let now = self.clock.now();
            for input in batch.drain(..) {
                self.handle_input(input);
            }
            self.world.advance(now);
            self.plan_and_perform();
            self.streams.follow(&self.world);
            self.watch_services();
            if self.registration.is_none()
                && (self.is_synced() || now >= started_at + TAKE_OVER_TIMEOUT + CONTROLLER_TIMEOUT)
            {
                self.register();
            }
        }
    }

    /// Plans until nothing is left: one step may make the next one possible.
    fn plan_and_perform(&mut self) {
        for _ in 0..MAX_PLAN_ROUNDS {
            let now = self.clock.now();
            let actions = plan(&self.world, now);
            self.world.commit(&actions, now);
            for action in &actions {
                debug!(?action, "performing");
                self.effects.perform(&self.world, action);
            }
            if actions.is_empty() {
                return;
            }
        }
    }

    fn handle_input(&mut self, input: Input) {
        let now = self.clock.now();
        match input {
            Input::Event(event) => {
                let before = self.world.leader_term();
                self.world.apply(*event, now);
                let leading = self.world.leader_term();
                if before != leading {
                    info!(term = leading, leads = leading.is_some(), "the leader changed");
                    self.effects.set_term(leading);
                }
            }
            Input::RouterBatch { events, .. } => events.into_iter().for_each(|event| self.world.apply(event, now)),
            Input::Placement { memory, response } => drop(response.send(self.world.hosts_for_one_off_job(memory, now))),
            Input::RequestsInFlight(response) => drop(response.send(self.world.sleepers.demands.in_flight())),
            Input::State(sender) => drop(sender.send(debug_state::state(&self.world, &self.config.job_id))),
        }
    }

    /// Whether the desired state has arrived, all healthy hosts have been listed, and no events of routers are queued.
    fn is_synced(&self) -> bool {
        self.world.is_current()
            && self.inbox.router_slots.available_permits() == QUEUED_ROUTER_BATCHES
            && self.world.hosts().all(|host| host.is_listed() || !host.is_healthy())
    }

    /// Registers in discovery, which makes this scheduler a candidate for leader.
    fn register(&mut self) {
        self.registration = Some(self.config.discoverd.register(SERVICE, self.config.instance.clone()));
        discovery::watch_leader(&self.inbox, &self.config.discoverd, &self.config.instance);
        info!(addr = self.config.instance.addr, "registered");
    }

    fn watch_services(&mut self) {
        let world = &self.world;
        if world.services().eq(self.services.keys()) {
            return;
        }

        let desired: BTreeSet<_> = world.services().collect();
        self.services.retain(|name, _| desired.contains(name.as_str()));
        for name in world.services() {
            if !self.services.contains_key(name) {
                let watch = discovery::watch_service(&self.inbox, &self.instance_watcher, name);
                self.services.insert(name.to_owned(), watch);
            }
        }
    }
}

/// An unreachable controller delays registration by at most this, so that the only scheduler still monitors hosts.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// A client of the host's API.
fn host_client(addr: &str, key: Option<&Secret>) -> Option<flynn_host_client::Client> {
    flynn_host_client::Client::new(&format!("http://{addr}"), key.map(|key| key.expose().as_str())).ok()
}
