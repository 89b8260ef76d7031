//! The services of a job: health checks, registration with discoverd, heartbeats, deregistration.
//!
//! They run on a thread with a runtime of their own, which exists only in containers that have services. Each service
//! is one [`instance::Instance`], which learns from a watch channel whether its port is up.

mod check;
mod discoverd;
mod health;
mod http;
mod instance;
mod listening;

use std::cell::Cell;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::rc::Rc;
use std::time::Duration;

use flynn_types::host::{HealthCheck, Port};
use flynn_types::init::InitConfig;
use rustix::event::{EventfdFlags, eventfd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;

use crate::log::{self, Level};
use check::Target;
use discoverd::Discoverd;
use health::{Change, Health};
use instance::Instance;
use listening::Diagnosis;

/// Stack of the services' thread, in bytes: TLS handshakes need the most.
const STACK_SIZE: usize = 256 * 1024;
/// Until a port is up for the first time, the pause between checks is a tenth of the time so far, within these limits.
const MIN_STARTUP_CHECK_INTERVAL: Duration = Duration::from_millis(5);
const MAX_STARTUP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Init's handle to the services' thread.
#[derive(Debug)]
pub(crate) struct Services {
    deregister: watch::Sender<bool>,
    shared: Arc<Shared>,
}

/// Flags that the thread sets for init. It signals each change on the eventfd.
#[derive(Debug)]
struct Shared {
    events: OwnedFd,
    kill: AtomicBool,
    deregistered: AtomicBool,
}

impl Shared {
    fn set(&self, flag: &AtomicBool) {
        flag.store(true, Ordering::Release);
        let _ = rustix::io::write(&self.events, &1_u64.to_ne_bytes()); // only fails when it is readable anyway
    }
}

impl Services {
    /// Returns a descriptor that becomes readable when a flag is set.
    pub(crate) fn events(&self) -> BorrowedFd<'_> {
        self.shared.events.as_fd()
    }

    /// Starts deregistering all services. They are never registered again.
    pub(crate) fn deregister(&self) {
        self.deregister.send_replace(true);
    }

    pub(crate) fn are_deregistered(&self) -> bool {
        self.shared.deregistered.load(Ordering::Acquire)
    }

    /// Returns whether a health check has requested a kill since the last call. Resets the eventfd.
    pub(crate) fn take_kill_request(&mut self) -> bool {
        let mut count = [0; 8];
        let _ = rustix::io::read(&self.shared.events, &mut count);
        self.shared.kill.swap(false, Ordering::AcqRel)
    }
}

/// Validates the configuration before the job starts. Errors are shown to the user.
pub(crate) fn check(config: &InitConfig) -> Result<(), String> {
    for (_, service) in with_service(config) {
        if service.name.is_empty() {
            return Err("a port's service has no name".into());
        }
        if service.create {
            flynn_types::discoverd::validate_service_name(&service.name)
                .map_err(|err| format!("service {:?}: {err}", service.name))?;
        }
        if let Some(check) = &service.check {
            check::validate(check).map_err(|err| format!("service {:?}: {err}", service.name))?;
        }
    }
    if with_service(config).next().is_some() {
        discoverd::endpoints(&config.discoverd)?;
    }
    Ok(())
}

fn with_service(config: &InitConfig) -> impl Iterator<Item = (&Port, &flynn_types::host::Service)> {
    config.ports.iter().filter_map(|port| Some((port, port.service.as_ref()?)))
}

/// Starts the thread, if the job has services. `health` has the result of the job's health command.
pub(crate) fn start(config: &InitConfig, health: Option<watch::Receiver<bool>>) -> io::Result<Option<Services>> {
    if with_service(config).next().is_none() {
        return Ok(None);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (deregister, deregistering) = watch::channel(false);
    let shared = Arc::new(Shared {
        events: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
        kill: AtomicBool::new(false),
        deregistered: AtomicBool::new(false),
    });
    let services = Services { deregister, shared: Arc::clone(&shared) };
    let config = config.clone();
    std::thread::Builder::new().name("services".into()).stack_size(STACK_SIZE).spawn(move || {
        tokio::task::LocalSet::new().block_on(&runtime, run(&config, health, &deregistering, &shared));
        shared.set(&shared.deregistered);
    })?;
    Ok(Some(services))
}

async fn run(
    config: &InitConfig,
    health: Option<watch::Receiver<bool>>,
    deregistering: &watch::Receiver<bool>,
    shared: &Arc<Shared>,
) {
    let endpoints = match discoverd::endpoints(&config.discoverd) {
        Ok(endpoints) => endpoints,
        Err(err) => return log::write(Level::Error, err),
    };
    let discoverd = Rc::new(Discoverd::new(endpoints));
    let mut tasks = Vec::new();
    let mut first_port = None;
    for (port, service) in with_service(config) {
        let (up, mut is_up) = watch::channel(service.check.is_none());
        let is_first_port_up = first_port.get_or_insert_with(|| is_up.clone());
        // No check can tell whether a program reads a UDP port, so such a port is up when the job's first port is.
        if port.proto == "udp" && service.check.is_none() {
            is_up = is_first_port_up.clone();
        }
        if let Some(health) = &health {
            is_up = both(is_up, health.clone());
        }
        let instance = Instance::new(config, port, service, Rc::clone(&discoverd));
        tasks.push(tokio::task::spawn_local(instance.run(is_up, deregistering.clone())));
        if let Some(check) = &service.check {
            let target = Target::new(check, &address(config, port));
            // With host networking, the listening sockets may belong to other processes.
            let port = if config.host_network { 0 } else { port.port };
            let check = check.clone();
            let name = service.name.clone();
            let watch = HealthChecker { check, name, port, up, shared: Arc::clone(shared) };
            let mut deregistering = deregistering.clone();
            tasks.push(tokio::task::spawn_local(async move {
                tokio::select! {
                    () = watch.run(target) => {}
                    _ = deregistering.wait_for(|deregister| *deregister) => {}
                }
            }));
        }
    }
    for task in tasks {
        if let Err(err) = task.await {
            log::write(Level::Error, format_args!("a service's task failed: {err}"));
        }
    }
}

/// Returns a channel that is true while both of these are. Its task ends with the thread.
fn both(mut port: watch::Receiver<bool>, mut command: watch::Receiver<bool>) -> watch::Receiver<bool> {
    let (sender, receiver) = watch::channel(false);
    tokio::task::spawn_local(async move {
        loop {
            let is_port_up = *port.borrow_and_update();
            let is_healthy = *command.borrow_and_update();
            sender.send_replace(is_port_up && is_healthy);

            // A port without a check has no sender.
            tokio::select! {
                Ok(()) = port.changed() => {}
                Ok(()) = command.changed() => {}
                else => return,
            }
        }
    });
    receiver
}

/// Where a port is registered and checked.
fn address(config: &InitConfig, port: &Port) -> String {
    let host = if config.external_ip.is_empty() { "127.0.0.1" } else { &config.external_ip };
    if host.contains(':') { format!("[{host}]:{}", port.port) } else { format!("{host}:{}", port.port) }
}

/// One service's health check.
struct HealthChecker {
    check: HealthCheck,
    name: String,
    /// The port to diagnose; 0 with host networking.
    port: u16,
    up: watch::Sender<bool>,
    shared: Arc<Shared>,
}

impl HealthChecker {
    async fn run(self, target: Target) {
        let threshold = if self.check.threshold == 0 { HealthCheck::DEFAULT_THRESHOLD } else { self.check.threshold };
        let health = Cell::new(Health::new(threshold));
        let checking = self.keep_checking(&target, &health);
        if !self.check.kill_down {
            return checking.await;
        }
        let grace = positive(self.check.start_timeout).unwrap_or(HealthCheck::DEFAULT_START_TIMEOUT);
        let in_grace_period = Cell::new(true);
        let deadline = async {
            tokio::time::sleep(grace).await;
            in_grace_period.set(false);
            if !health.get().is_up() {
                self.kill();
            }
            std::future::pending::<()>().await;
        };
        let transitions = async {
            let mut up = self.up.subscribe();
            while up.changed().await.is_ok() {
                let down = !*up.borrow_and_update();
                if down && !in_grace_period.get() {
                    self.kill();
                }
            }
        };
        tokio::join!(checking, deadline, transitions);
    }

    async fn keep_checking(&self, target: &Target, health: &Cell<Health>) {
        let interval = positive(self.check.interval).unwrap_or(HealthCheck::DEFAULT_INTERVAL);
        let mut diagnosis = Diagnosis::new(self.port);
        let started_at = tokio::time::Instant::now();
        loop {
            let result = target.check().await;
            let mut current = health.get();
            match current.observe(result.is_ok()) {
                Some(Change::Up) => {
                    log::write(Level::Info, format_args!("service {:?} is up", self.name));
                    self.up.send_replace(true);
                }
                Some(Change::Down) => {
                    let reason = result.err().unwrap_or_default();
                    log::write(Level::Warn, format_args!("service {:?} is down: {reason}", self.name));
                    self.up.send_replace(false);
                }
                None => {
                    if let Err(reason) = result {
                        log::write(Level::Debug, format_args!("service {:?} failed its check: {reason}", self.name));
                        if !current.was_up() {
                            diagnosis.observe_failure(Some(reason).filter(|it| it.starts_with(check::WRONG_ANSWER)));
                        }
                    }
                }
            }
            health.set(current);
            let at_startup = (started_at.elapsed() / 10).clamp(MIN_STARTUP_CHECK_INTERVAL, MAX_STARTUP_CHECK_INTERVAL);
            tokio::time::sleep(if current.was_up() { interval } else { at_startup }).await;
        }
    }

    fn kill(&self) {
        self.shared.set(&self.shared.kill);
    }
}

fn positive(duration: Option<Duration>) -> Option<Duration> {
    duration.filter(|duration| !duration.is_zero())
}

#[cfg(test)]
mod tests;
