//! Chooses the next step of a patch. Pure: the driver may lose or repeat any action.

use crate::roster::Phase;
use crate::view::View;
use crate::{Outcome, Patch, plan};

/// The facts that only a patch needs. The driver asks for each of them in the one phase that uses it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Facts {
    /// The reason why the status service finds the cluster unhealthy.
    pub(crate) unhealthy: Option<String>,
    pub(crate) needs_reboot: bool,
}

/// A request to the host that is being patched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    BeginDrain,
    RunCommand,
    Reboot,
    Undrain,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) action: Option<Action>,
    /// The patch once the action has succeeded. If the host refuses the action, [`Patch::failed`] holds instead.
    pub(crate) next: Patch,
}

impl Patch {
    pub(crate) fn current_host(&self) -> &str {
        self.remaining.first().map_or("", String::as_str)
    }

    /// Returns the patch that gives the current host back to the cluster, and then ends.
    pub(crate) fn failed(&self, reason: &str) -> Self {
        let failure = Some(format!("the patch stopped at {}: {reason}", self.current_host()));
        Self { failure, ..self.returning() }
    }

    fn returning(&self) -> Self {
        self.at(Phase::Return, format!("returning {}", self.current_host()))
    }

    fn at(&self, phase: Phase, text: String) -> Self {
        let mut next = self.clone();
        next.phase = phase;
        next.progress.text = text;
        next
    }

    fn ended(&self, outcome: Outcome, text: &str) -> Self {
        let mut next = self.at(Phase::Check, text.to_owned());
        next.progress.outcome = outcome;
        next
    }
}

pub(crate) fn step(patch: &Patch, view: &View, facts: &Facts) -> Step {
    let host = patch.current_host();
    match patch.phase {
        Phase::Check => Step { action: None, next: check(patch, view, facts) },
        Phase::Drain => drain(patch, view),
        Phase::Run => Step { action: Some(Action::RunCommand), next: Patch { phase: Phase::Reboot, ..patch.clone() } },
        Phase::Reboot if facts.needs_reboot => {
            Step { action: Some(Action::Reboot), next: patch.at(Phase::Reboot, format!("rebooting {host}")) }
        }
        Phase::Reboot => Step { action: None, next: patch.returning() },
        Phase::Return => {
            let mut next = patch.at(Phase::Check, format!("{host} is back"));
            next.remaining.retain(|remaining| remaining != host);
            Step { action: Some(Action::Undrain), next }
        }
    }
}

/// The next host leaves only a cluster that has recovered from the last one.
fn check(patch: &Patch, view: &View, facts: &Facts) -> Patch {
    if let Some(failure) = &patch.failure {
        return patch.ended(Outcome::Failed, failure);
    }
    if let Some(reason) = reason_to_wait(view, facts) {
        return patch.at(Phase::Check, format!("waiting: {reason}"));
    }

    match patch.remaining.first() {
        Some(host) => patch.at(Phase::Drain, format!("patching {host}")),
        None => patch.ended(Outcome::Done, "The hosts are patched."),
    }
}

fn reason_to_wait(view: &View, facts: &Facts) -> Option<String> {
    let absences = &view.roster.absences;
    if let Some(host) = absences.absent.keys().find(|host| !absences.is_removed(host)) {
        return Some(format!("{host} is down"));
    }

    let incomplete_database = view.databases.iter().find_map(|database| database.check_whole().err());
    incomplete_database.or_else(|| facts.unhealthy.clone())
}

fn drain(patch: &Patch, view: &View) -> Step {
    let host = patch.current_host();
    let draining = patch.at(Phase::Drain, format!("draining {host}"));
    let drained = patch.at(Phase::Run, format!("updating the system of {host}"));

    // The jobs of a single host have nowhere to go.
    if view.hosts.keys().eq([host]) {
        return Step { action: None, next: drained };
    }
    let Some(drain) = plan::drain(view, host) else {
        return Step { action: Some(Action::BeginDrain), next: draining };
    };

    let next = match drain.progress.outcome {
        Outcome::Running => draining,
        Outcome::Done => drained,
        Outcome::Blocked | Outcome::Failed => patch.failed(&drain.progress.text),
    };
    Step { action: None, next }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::Host;

    fn cluster(hosts: &[&str]) -> (Patch, View) {
        let ids: Vec<_> = hosts.iter().map(ToString::to_string).collect();
        let hosts = ids.iter().map(|id| (id.clone(), Host { takes_jobs: true, ..Host::default() })).collect();
        (Patch::of(ids, false), View { hosts, ..View::default() })
    }

    /// Runs a patch after which every host needs a reboot. Returns the actions and the last message.
    fn run(hosts: &[&str], refused: &str) -> (String, String) {
        let (mut patch, mut view) = cluster(hosts);
        let mut facts = Facts::default();
        let mut actions = Vec::new();

        for _ in 0..50 {
            let Step { action, mut next } = step(&patch, &view, &facts);
            if let Some(action) = action {
                let description = format!("{action:?} {}", patch.current_host());
                let host = view.hosts.get_mut(patch.current_host()).unwrap();
                match action {
                    _ if description == refused => next = patch.failed("no"),
                    Action::BeginDrain | Action::Undrain => host.is_draining = action == Action::BeginDrain,
                    Action::RunCommand | Action::Reboot => facts.needs_reboot = action == Action::RunCommand,
                }
                actions.push(description);
            }
            patch = next;
        }
        (actions.join(", "), patch.progress.text)
    }

    #[test]
    fn each_host_is_back_before_the_next_one_leaves() {
        let (actions, message) = run(&["a", "b"], "");
        assert_eq!(
            actions,
            "BeginDrain a, RunCommand a, Reboot a, Undrain a, BeginDrain b, RunCommand b, Reboot b, Undrain b"
        );
        assert_eq!(message, "The hosts are patched.");
    }

    #[test]
    fn a_single_host_is_patched_without_a_drain() {
        assert_eq!(run(&["a"], "").0, "RunCommand a, Reboot a, Undrain a");
    }

    #[test]
    fn a_failed_command_returns_its_host_and_spares_the_others() {
        let (actions, message) = run(&["a", "b"], "RunCommand a");
        assert_eq!(actions, "BeginDrain a, RunCommand a, Undrain a");
        assert_eq!(message, "the patch stopped at a: no");
    }

    #[test]
    fn no_host_leaves_an_unhealthy_cluster() {
        let (patch, view) = cluster(&["a", "b"]);
        let facts = Facts { unhealthy: Some("the router is down".to_owned()), ..Facts::default() };
        let waiting = patch.at(Phase::Check, "waiting: the router is down".to_owned());
        assert_eq!(step(&patch, &view, &facts), Step { action: None, next: waiting });
    }
}
