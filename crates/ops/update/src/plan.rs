//! Chooses the next step of an update. Pure: the driver may lose, repeat or interrupt any step.

use std::collections::BTreeMap;
use std::fmt;

use flynn_cluster_client::HostReleases;
use flynn_reconciler::{Change, Checkpoint};
use flynn_release::Version;

use crate::state::Update;

/// An observation of the cluster. Errors are reasons to wait.
#[derive(Clone, Debug)]
pub(crate) struct View {
    /// All members, by id.
    pub(crate) hosts: BTreeMap<String, Result<HostReleases, String>>,
    /// The host that plans.
    pub(crate) own_host: String,
    pub(crate) health: Result<(), String>,
    /// The components, in the order of the update or of its rollback.
    pub(crate) apps: Result<Vec<App>, String>,
}

#[derive(Clone, Debug)]
pub(crate) struct App {
    /// The recorded checkpoint, or else the present state.
    pub(crate) checkpoint: Checkpoint,
    pub(crate) change: Option<Change>,
    pub(crate) is_deploying: bool,
    /// The probes of process types that the update has yet to start. The new status service already misses them.
    pub(crate) pending_probes: Vec<&'static str>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Step {
    /// Has no time limit, because a rollback would need the host too.
    WaitForHost(String),
    /// Fails the update if it lasts.
    Wait(String),
    Download {
        hosts: Vec<String>,
    },
    ReplaceDaemon {
        host: String,
        from: Option<Version>,
        to: Version,
    },
    Install {
        host: String,
        version: Version,
    },
    Reconcile {
        checkpoint: Checkpoint,
        change: Box<Change>,
    },
    Finish,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WaitForHost(reason) | Self::Wait(reason) => write!(f, "waiting: {reason}"),
            Self::Download { hosts } => write!(f, "downloading on {}", hosts.join(", ")),
            Self::ReplaceDaemon { host, to, .. } => write!(f, "starting the daemon {to} on {host}"),
            Self::Install { host, version } => write!(f, "installing {version} on {host}"),
            Self::Reconcile { checkpoint, change } => f.write_str(&change.describe(&checkpoint.name)),
            Self::Finish => f.write_str("finishing"),
        }
    }
}

type Hosts<'a> = [(&'a String, &'a HostReleases)];

pub(crate) fn plan(update: &Update, view: &View) -> Step {
    let mut hosts = Vec::new();
    for (id, host) in &view.hosts {
        match host {
            Ok(host) => hosts.push((id, host)),
            Err(reason) => return Step::WaitForHost(format!("host {id}: {reason}")),
        }
    }
    // The planner's own daemon goes last: it cannot report why its replacement failed.
    hosts.sort_by_key(|(id, _)| **id == view.own_host);
    if update.failure.is_some() { roll_back(update, &hosts, view) } else { advance(update.version, &hosts, view) }
}

fn advance(version: Version, hosts: &Hosts<'_>, view: &View) -> Step {
    let lacking = hosts.iter().filter(|(_, host)| !host.downloaded.contains(&version));
    let lacking: Vec<_> = lacking.map(|(id, _)| (*id).clone()).collect();
    if !lacking.is_empty() {
        return Step::Download { hosts: lacking };
    }
    if let Err(reason) = &view.health {
        return Step::Wait(reason.clone());
    }
    if let Some(step) = hosts.iter().find_map(|(id, host)| move_host(id, host, version)) {
        return step;
    }
    next_app_step(view).unwrap_or(Step::Finish)
}

/// Does not wait for health, which the new version may have taken away.
fn roll_back(update: &Update, hosts: &Hosts<'_>, view: &View) -> Step {
    if !update.checkpoints.is_empty()
        && let Some(step) = next_app_step(view)
    {
        return step;
    }

    let step = hosts.iter().find_map(|(id, host)| move_host(id, host, *update.previous_hosts.get(*id)?));
    step.unwrap_or(Step::Finish)
}

fn move_host(id: &str, host: &HostReleases, version: Version) -> Option<Step> {
    if host.running != Some(version) {
        // A daemon whose release is not in the store cannot be started again.
        let from = host.running.filter(|running| host.downloaded.contains(running));
        return Some(Step::ReplaceDaemon { host: id.to_owned(), from, to: version });
    }
    (host.installed != Some(version)).then(|| Step::Install { host: id.to_owned(), version })
}

fn next_app_step(view: &View) -> Option<Step> {
    let apps = match &view.apps {
        Ok(apps) => apps,
        Err(reason) => return Some(Step::Wait(reason.clone())),
    };

    for app in apps {
        if app.is_deploying {
            return Some(Step::Wait(format!("{} is being deployed", app.checkpoint.name)));
        }
        if let Some(change) = &app.change {
            return Some(Step::Reconcile { checkpoint: app.checkpoint.clone(), change: Box::new(change.clone()) });
        }
    }
    None
}

impl Update {
    /// Records what a rollback needs. Store the result before the step starts.
    pub(crate) fn prepare(&mut self, step: &Step) {
        match step {
            _ if self.failure.is_some() => {}
            Step::ReplaceDaemon { host, from: Some(from), .. } => {
                self.previous_hosts.entry(host.clone()).or_insert(*from);
            }
            Step::Reconcile { checkpoint, .. } if self.checkpoint(&checkpoint.name).is_none() => {
                self.checkpoints.push(checkpoint.clone());
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use flynn_reconciler::Observed;
    use flynn_types::controller::Release;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const HOSTS: [&str; 3] = ["a", "b", "c"];

    fn old() -> Version {
        "v20270101.0".parse().unwrap()
    }

    fn new() -> Version {
        "v20270201.0".parse().unwrap()
    }

    fn deployment() -> Change {
        Change::Deploy(Release::default())
    }

    /// Fails the update. The apps that it has deployed need a deployment again, and the others need none any more.
    fn fail(update: &mut Update, view: &mut View) {
        if update.failure.replace("a step failed".to_owned()).is_some() {
            return;
        }
        for app in view.apps.as_mut().unwrap() {
            app.change = app.change.is_none().then(deployment);
            assert!(app.change.is_none() || update.checkpoint(&app.checkpoint.name).is_some());
        }
    }

    fn old_cluster() -> View {
        let host = HostReleases {
            running: Some(old()),
            installed: Some(old()),
            downloaded: [old()].into(),
            ..HostReleases::default()
        };
        let app = |name: &str| App {
            checkpoint: Observed::default().checkpoint(name),
            change: Some(deployment()),
            pending_probes: Vec::new(),
            is_deploying: false,
        };
        View {
            hosts: HOSTS.map(|id| (id.to_owned(), Ok(host.clone()))).into(),
            own_host: "a".to_owned(),
            health: Ok(()),
            apps: Ok(["controller", "postgres"].map(app).into()),
        }
    }

    fn host<'a>(view: &'a mut View, id: &str) -> &'a mut HostReleases {
        view.hosts.get_mut(id).unwrap().as_mut().unwrap()
    }

    fn apply(step: &Step, view: &mut View) {
        match step {
            Step::Download { hosts } => hosts.iter().for_each(|id| host(view, id).downloaded.extend([new()])),
            Step::ReplaceDaemon { host: id, to, .. } => host(view, id).running = Some(*to),
            Step::Install { host: id, version } => host(view, id).installed = Some(*version),
            Step::Reconcile { checkpoint, .. } => {
                view.apps.as_mut().unwrap().iter_mut().find(|app| app.checkpoint == *checkpoint).unwrap().change = None;
            }
            other => panic!("{other} changes nothing"),
        }
    }

    /// Carries out steps until `last` is next, and returns their descriptions.
    fn run_until(last: &str, update: &mut Update, view: &mut View) -> Vec<String> {
        let mut steps = Vec::new();
        loop {
            let step = plan(update, view);
            if step.to_string() == last {
                return steps;
            }
            update.prepare(&step);
            apply(&step, view);
            steps.push(step.to_string());
            assert!(steps.len() < 20, "{steps:#?}");
        }
    }

    #[test]
    fn daemons_go_one_by_one_and_the_database_goes_last() {
        let steps = run_until("finishing", &mut Update::to(new()), &mut old_cluster());
        let expected = [
            "downloading on b, c, a",
            "starting the daemon v20270201.0 on b",
            "installing v20270201.0 on b",
            "starting the daemon v20270201.0 on c",
            "installing v20270201.0 on c",
            "starting the daemon v20270201.0 on a",
            "installing v20270201.0 on a",
            "deploying controller",
            "deploying postgres",
        ];
        assert_eq!(steps, expected);
    }

    #[test]
    fn a_daemon_that_makes_the_cluster_unhealthy_is_never_installed() {
        let (mut update, mut view) = (Update::to(new()), old_cluster());
        run_until("installing v20270201.0 on b", &mut update, &mut view);
        view.health = Err("unhealthy: router".to_owned());
        assert_eq!(plan(&update, &view), Step::Wait("unhealthy: router".to_owned()));
        fail(&mut update, &mut view);
        assert_eq!(run_until("finishing", &mut update, &mut view), ["starting the daemon v20270101.0 on b"]);
    }

    #[test]
    fn nothing_changes_while_a_host_is_down_or_an_app_is_deploying() {
        let (mut update, mut view) = (Update::to(new()), old_cluster());
        run_until("deploying postgres", &mut update, &mut view);
        view.apps.as_mut().unwrap()[0].is_deploying = true;
        assert_eq!(plan(&update, &view).to_string(), "waiting: controller is being deployed");
        view.hosts.insert("c".to_owned(), Err("down".to_owned()));
        assert_eq!(plan(&update, &view), Step::WaitForHost("host c: down".to_owned()));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn after_any_interruptions_everything_runs_one_version(events in prop::collection::vec((0..16, 0..3_usize), 0..30)) {
            let (mut update, mut view) = (Update::to(new()), old_cluster());
            for (event, index) in events {
                let step = plan(&update, &view);
                match event {
                    _ if step == Step::Finish => break,
                    0 => fail(&mut update, &mut view),
                    1 | 2 => {
                        let rebooted = host(&mut view, HOSTS[index]);
                        rebooted.running = rebooted.installed;
                    }
                    3 => view.own_host = HOSTS[index].to_owned(),
                    // The driver dies before it acts.
                    4 => update.prepare(&step),
                    _ => {
                        update.prepare(&step);
                        apply(&step, &mut view);
                    }
                }
            }
            run_until("finishing", &mut update, &mut view);
            let version = if update.failure.is_some() { old() } else { new() };
            for host in view.hosts.values().flatten() {
                prop_assert_eq!((host.running, host.installed), (Some(version), Some(version)));
            }
            prop_assert!(view.apps.unwrap().iter().all(|app| app.change.is_none()));
        }
    }
}
