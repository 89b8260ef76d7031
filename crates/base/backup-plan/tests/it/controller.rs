//! Runs the tasks of simulated controllers, one event at a time. Each effect is a request that takes time, and may fail.

use std::io::{Error, Result};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, TimeDelta, Utc};
use flynn_backup_plan::Clock;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::world::{Fault, MAX_LAG_MS, Mutation, Part, World};

/// For each request. A backup has about a hundred.
const FAULT_PROBABILITY: f64 = 0.004;

#[derive(Clone)]
pub(crate) struct Controller {
    pub(crate) world: Arc<Mutex<World>>,
    number: usize,
    clock_ahead: TimeDelta,
}

impl Controller {
    pub(crate) fn has(&self, mutation: Mutation) -> bool {
        self.world.lock().has(mutation)
    }

    pub(crate) fn with_clock_ahead(&self, clock_ahead: TimeDelta) -> Self {
        Self { clock_ahead, ..self.clone() }
    }

    /// The action happens even if this controller dies first.
    fn after<T: Send + 'static>(
        &self,
        delay: TimeDelta,
        action: impl FnOnce(&mut World) -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        self.world.lock().schedule(delay, Box::new(move |world| drop(sender.send(action(world)))));
        receiver
    }

    pub(crate) async fn wait(&self, delay: TimeDelta) {
        self.after(delay, |_| ()).await.expect("every event runs");
    }

    /// Waits between two passes of a task.
    pub(crate) async fn pause(&self, interval: TimeDelta) {
        let delay = self.world.lock().until_active(interval);
        self.wait(delay).await;
    }

    pub(crate) async fn request<T: Send + 'static>(
        &self,
        part: Part,
        action: impl FnOnce(&mut World) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let number = self.number;
        let arrive = move |world: &mut World| {
            if world.is_down(part) {
                return Err(Error::other(format!("{part:?} is away")));
            }
            let answer = action(world);

            if number + 1 == world.controller_ends.len() && world.strikes(Fault::Crashes, FAULT_PROBABILITY) {
                world.replace_controller(TimeDelta::zero());
            }
            if world.strikes(Fault::LostAnswers, FAULT_PROBABILITY) {
                world.note(format!("an answer of {part:?} is lost"));
                return Err(Error::other("the answer was lost"));
            }
            answer
        };
        self.after(self.latency(), arrive).await.expect("every event runs")
    }

    /// A request to the tables that cannot fail by itself.
    pub(crate) async fn query<T: Send + 'static>(
        &self,
        action: impl FnOnce(&mut World) -> T + Send + 'static,
    ) -> Result<T> {
        self.request(Part::Tables, |world| Ok(action(world))).await
    }

    fn latency(&self) -> TimeDelta {
        let mut world = self.world.lock();
        let has_lock = self.number + 1 == world.controller_ends.len();
        let mut is_slow = world.strikes(Fault::SlowRequests, 5.0 * FAULT_PROBABILITY);

        if has_lock && world.strikes(Fault::TwoControllers, 2.0 * FAULT_PROBABILITY) {
            let lag = world.milliseconds(0..MAX_LAG_MS);
            world.replace_controller(lag);
            is_slow |= lag.num_milliseconds() % 2 == 0;
        }
        world.milliseconds(if is_slow { 1000..MAX_LAG_MS } else { 1..200 })
    }
}

#[async_trait]
impl Clock for Controller {
    fn now(&self) -> DateTime<Utc> {
        self.world.lock().now + self.clock_ahead
    }

    async fn sleep(&self, duration: Duration) {
        if self.has(Mutation::NoTimeouts) {
            std::future::pending::<()>().await;
        }
        self.wait(TimeDelta::from_std(duration).unwrap()).await;
    }
}

struct IsWoken(AtomicBool);

impl Wake for IsWoken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// All tasks of one controller.
struct Process {
    number: usize,
    tasks: BoxFuture<'static, ()>,
    is_woken: Arc<IsWoken>,
}

pub(crate) struct Simulation {
    pub(crate) world: Arc<Mutex<World>>,
    start_tasks: fn(Controller) -> BoxFuture<'static, ()>,
    processes: Vec<Process>,
    started: usize,
}

impl Simulation {
    pub(crate) fn new(world: World, start_tasks: fn(Controller) -> BoxFuture<'static, ()>) -> Self {
        Self { world: Arc::new(Mutex::new(world)), start_tasks, processes: Vec::new(), started: 0 }
    }

    /// Ends early after a violation.
    pub(crate) fn run_until(&mut self, end: DateTime<Utc>) {
        loop {
            self.start_and_stop_processes();
            for process in &mut self.processes {
                while process.is_woken.0.swap(false, Ordering::Relaxed) {
                    let waker = Waker::from(process.is_woken.clone());
                    let poll = process.tasks.as_mut().poll(&mut Context::from_waker(&waker));
                    assert!(poll.is_pending(), "the tasks of a controller have no end");
                }
            }

            let mut world = self.world.lock();
            if self.started == world.controller_ends.len() && (world.violation.is_some() || !world.run_next_event(end))
            {
                world.now = end;
                return;
            }
        }
    }

    fn start_and_stop_processes(&mut self) {
        let world = self.world.lock();
        for number in self.started..world.controller_ends.len() {
            let controller = Controller { world: self.world.clone(), number, clock_ahead: TimeDelta::zero() };
            let tasks = (self.start_tasks)(controller);
            self.processes.push(Process { number, tasks, is_woken: Arc::new(IsWoken(true.into())) });
        }
        self.started = world.controller_ends.len();
        self.processes.retain(|process| world.now < world.controller_ends[process.number]);
    }
}
