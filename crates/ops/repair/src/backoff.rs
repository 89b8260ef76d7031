//! Decides when to restart a component that is down. Pure: the time is an argument.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_tasks::exponential_delay;
use tokio::time::Instant;

use crate::plan::{Component, DownComponent, Restart};

/// How long a component must be down before a restart, so that other mechanisms can restart it first.
const RESTART_DELAY: Duration = Duration::from_secs(3);
/// The delay while there is a scheduler, which restarts jobs itself.
const SCHEDULED_RESTART_DELAY: Duration = Duration::from_secs(30);
/// The delay while hosts are unreachable, which may return with the component.
const MISSING_HOSTS_RESTART_DELAY: Duration = Duration::from_secs(15);
/// The delay between restarts, which doubles each time.
const MIN_BACKOFF: Duration = Duration::from_secs(5);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// The back-off resets once a component has been up for this long.
const BACKOFF_RESET_THRESHOLD: Duration = Duration::from_secs(60);

/// Tracks how long components have been down and how often they were restarted.
#[derive(Debug, Default)]
pub struct RestartBackoff {
    faults: BTreeMap<Component, Fault>,
}

#[derive(Debug)]
struct Fault {
    /// When the current outage started, if there is one.
    since: Option<Instant>,
    /// When the component was last seen down.
    last_down: Instant,
    attempts: u32,
    not_before: Instant,
}

/// The cluster conditions that select the restart delay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Conditions {
    pub scheduler: bool,
    /// Some hosts are unreachable.
    pub hosts_missing: bool,
    /// An operator requested the repair, so there is no initial delay.
    pub immediate: bool,
}

impl RestartBackoff {
    /// Returns the components to restart now. Successive attempts rotate through the candidates.
    pub fn due(
        &mut self,
        missing: Vec<DownComponent>,
        now: Instant,
        conditions: Conditions,
    ) -> Vec<(Component, Option<Restart>)> {
        for (component, fault) in &mut self.faults {
            if !missing.iter().any(|missing| missing.component == *component) {
                fault.since = None;
            }
        }
        self.faults
            .retain(|_, fault| fault.since.is_some() || now.duration_since(fault.last_down) < BACKOFF_RESET_THRESHOLD);
        let delay = if conditions.immediate {
            Duration::ZERO
        } else if conditions.scheduler {
            SCHEDULED_RESTART_DELAY
        } else if conditions.hosts_missing {
            MISSING_HOSTS_RESTART_DELAY
        } else {
            RESTART_DELAY
        };
        let mut due = Vec::new();
        for DownComponent { component, mut candidates } in missing {
            let new = Fault { since: None, last_down: now, attempts: 0, not_before: now };
            let fault = self.faults.entry(component.clone()).or_insert(new);
            fault.last_down = now;
            let since = *fault.since.get_or_insert(now);
            if now.duration_since(since) < delay || now < fault.not_before {
                continue;
            }
            fault.not_before = now + exponential_delay(MIN_BACKOFF, MAX_BACKOFF, fault.attempts);
            let index = fault.attempts as usize % candidates.len().max(1);
            let candidate = (!candidates.is_empty()).then(|| candidates.swap_remove(index));
            fault.attempts = fault.attempts.saturating_add(1);
            due.push((component, candidate));
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use flynn_types::host::{ActiveJob, Job};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn start(id: &str) -> Restart {
        let job = Job { id: id.to_owned(), ..Job::default() };
        Restart { host: "a".parse().unwrap(), job: ActiveJob { job, ..ActiveJob::default() } }
    }

    fn scheduler() -> Vec<DownComponent> {
        vec![DownComponent { component: Component::Scheduler, candidates: vec![start("new"), start("old")] }]
    }

    /// Polls once a second and returns each restart with its time.
    fn run(
        backoff: &mut RestartBackoff,
        from: Instant,
        seconds: std::ops::Range<u32>,
        conditions: Conditions,
    ) -> Vec<(u32, String)> {
        let restarts = seconds.flat_map(|second| {
            let due = backoff.due(scheduler(), from + SECOND * second, conditions);
            due.into_iter().map(move |(_, start)| (second, start.unwrap().job.job.id)).collect::<Vec<_>>()
        });
        restarts.collect()
    }

    #[test]
    fn restarts_back_off_and_rotate_through_releases() {
        let started = run(&mut RestartBackoff::default(), Instant::now(), 0..100, Conditions::default());
        let expected = [(3, "new"), (8, "old"), (18, "new"), (38, "old"), (78, "new")];
        assert_eq!(started, expected.map(|(second, id)| (second, id.to_owned())));
    }

    #[test]
    fn the_first_delay_depends_on_the_conditions() {
        let at_once = Conditions { immediate: true, ..Conditions::default() };
        let first =
            |conditions| run(&mut RestartBackoff::default(), Instant::now(), 0..60, conditions).first().unwrap().0;
        assert_eq!(first(Conditions { scheduler: true, ..Conditions::default() }), 30);
        assert_eq!(first(at_once), 0);
        assert_eq!(first(Conditions { hosts_missing: true, ..Conditions::default() }), 15);
    }

    #[test]
    fn a_flapping_component_keeps_its_backoff() {
        let mut backoff = RestartBackoff::default();
        let from = Instant::now();
        let alone = Conditions::default();
        assert_eq!(run(&mut backoff, from, 0..5, alone).len(), 1);
        assert!(backoff.due(Vec::new(), from + SECOND * 5, alone).is_empty());
        // Down again: the restart waits for both the 5 s back-off and a new 3 s delay.
        assert_eq!(run(&mut backoff, from, 6..12, alone), [(9, "old".to_owned())]);
        // After a long uptime, the back-off resets.
        assert!(backoff.due(Vec::new(), from + SECOND * 200, alone).is_empty());
        assert_eq!(run(&mut backoff, from, 201..206, alone), [(204, "new".to_owned())]);
    }

    #[test]
    fn a_component_without_candidates_is_reported_with_backoff() {
        let mut backoff = RestartBackoff::default();
        let from = Instant::now();
        let missing = || vec![DownComponent { component: Component::Controller, candidates: Vec::new() }];
        let reported: Vec<_> = (0..10)
            .filter(|second| !backoff.due(missing(), from + SECOND * *second, Conditions::default()).is_empty())
            .collect();
        assert_eq!(reported, [3, 8]);
    }
}
