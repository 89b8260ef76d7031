//! Random histories: a period of faults, then recovery. Checks invariants at every step and convergence at the end.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_types::controller::JobState;
use flynn_types::id::HostId;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::cluster::{Cluster, Mutation, data, formation, omni, tagged};
use crate::world::{FormationKey, Phase};

mod mutations;
mod regressions;

const HOSTS: u8 = 4;
const SCHEDULERS: usize = 2;

/// A fault, or a change of the desired state.
#[derive(Clone, Debug)]
enum Fault {
    /// A host loses its power, with its jobs.
    PowerCut(u8),
    /// A host becomes unreachable, and its jobs keep running.
    Cut(u8),
    Back(u8),
    /// A reachable host drops out of discovery.
    Forget(u8),
    Crash(u8, u8),
    Scale(u8, u8),
    /// The event stream of a host breaks, for one scheduler.
    BreakStream(u8, u8),
    /// The leader changes. The previous one learns of it this many milliseconds later.
    Leader(u16),
    ControllerDown(bool),
    Refuse(u8, bool),
    /// A host starts jobs, but its responses get lost.
    LoseResponses(u8),
    Drain(u8, bool),
    Tag(u8, bool),
    Delete(u8),
    Wait(u16),
}

fn fault() -> impl Strategy<Value = Fault> {
    let host = 0..HOSTS;
    prop_oneof![
        2 => host.clone().prop_map(Fault::PowerCut),
        2 => host.clone().prop_map(Fault::Cut),
        4 => host.clone().prop_map(Fault::Back),
        1 => host.clone().prop_map(Fault::Forget),
        4 => (host.clone(), any::<u8>()).prop_map(|(host, job)| Fault::Crash(host, job)),
        4 => (0..4_u8, 0..7_u8).prop_map(|(kind, count)| Fault::Scale(kind, count)),
        2 => (host.clone(), 0..2_u8).prop_map(|(host, scheduler)| Fault::BreakStream(host, scheduler)),
        2 => (0..5000_u16).prop_map(Fault::Leader),
        1 => any::<bool>().prop_map(Fault::ControllerDown),
        1 => (host.clone(), any::<bool>()).prop_map(|(host, on)| Fault::Refuse(host, on)),
        1 => host.clone().prop_map(Fault::LoseResponses),
        1 => (host.clone(), any::<bool>()).prop_map(|(host, on)| Fault::Drain(host, on)),
        2 => (host, any::<bool>()).prop_map(|(host, on)| Fault::Tag(host, on)),
        1 => (0..2_u8).prop_map(Fault::Delete),
        8 => (0..20_000_u16).prop_map(Fault::Wait),
    ]
}

fn faults() -> impl Strategy<Value = Vec<Fault>> {
    proptest::collection::vec(fault(), 1..40)
}

/// The formations of the history, with the type that is scaled.
const TYPES: [(&str, &str); 4] = [("shop", "web"), ("shop", "agent"), ("pg", "db"), ("ssd", "web")];

fn initial_cluster(seed: u64) -> Cluster {
    let mut cluster = Cluster::with(usize::from(HOSTS), SCHEDULERS, seed);
    (cluster.latency, cluster.duplicate_odds) = (300, 10);
    cluster.put(omni(formation("shop", "r1", &[("web", 3), ("agent", 1)]), "agent"));
    cluster.put(data(formation("pg", "r1", &[("db", 2)]), "db"));
    cluster.put(tagged(formation("ssd", "r1", &[("web", 2)]), "web", &[("disk", "ssd")]));
    for id in ["host1", "host2"] {
        cluster.host(id).tags.insert("disk".into(), "ssd".into());
        cluster.discovery(id);
    }
    cluster.run(Duration::from_secs(2));
    cluster
}

fn disconnect(cluster: &mut Cluster, id: &str, registered: bool) {
    let now = cluster.now;
    let host = cluster.host(id);
    host.reachable = false;
    // A request may be under way.
    host.uncertain = true;
    host.registered = registered;
    host.unreachable_since.get_or_insert(now);
}

fn reconnect(cluster: &mut Cluster, id: &str) {
    let host = cluster.host(id);
    (host.reachable, host.registered, host.unreachable_since) = (true, true, None);
    cluster.discovery(id);
    for scheduler in 0..SCHEDULERS {
        cluster.event_to(scheduler, crate::Event::HostStream(id.parse().unwrap()));
    }
}

impl Cluster {
    fn inject(&mut self, fault: &Fault) {
        let line = format!("{:?} {fault:?}", self.now);
        self.log.push(line);
        let name = |host: &u8| format!("host{}", host + 1);
        match fault {
            Fault::PowerCut(host) => {
                disconnect(self, &name(host), false);
                self.host(&name(host)).power_off();
                self.discovery(&name(host));
            }
            Fault::Cut(host) => {
                disconnect(self, &name(host), false);
                self.discovery(&name(host));
            }
            Fault::Back(host) => reconnect(self, &name(host)),
            Fault::Forget(host) => {
                self.host(&name(host)).registered = false;
                self.discovery(&name(host));
            }
            Fault::Crash(host, job) => {
                let host: HostId = name(host).parse().unwrap();
                let active: Vec<_> =
                    self.hosts[&host].jobs.values().filter(|job| job.report.status.is_active()).collect();
                if let Some(victim) = active.get(usize::from(*job) % active.len().max(1)) {
                    let victim = victim.report.uuid;
                    self.crash(&host, victim);
                }
            }
            Fault::Scale(kind, count) => {
                let (app, kind) = TYPES[usize::from(*kind)];
                let count = if kind == "agent" { count % 3 } else { *count };
                if self.controller.formations.contains_key(&FormationKey::new(app, "r1")) {
                    self.scale(app, "r1", &[(kind, i64::from(count))]);
                }
            }
            Fault::BreakStream(host, scheduler) => {
                self.host(&name(host)).broken_streams.insert(usize::from(*scheduler));
            }
            Fault::Leader(delay) => self.change_leader(Duration::from_millis((*delay).into())),
            Fault::ControllerDown(down) => self.controller.down = *down,
            Fault::Refuse(host, on) => self.host(&name(host)).refuses = on.then(|| "not now".into()),
            Fault::LoseResponses(host) => self.host(&name(host)).uncertain = true,
            Fault::Drain(host, on) => {
                self.host(&name(host)).draining = *on;
                self.discovery_unless_gone(&name(host));
            }
            Fault::Tag(host, on) => {
                let tags = &mut self.host(&name(host)).tags;
                if *on {
                    drop(tags.insert("disk".into(), "ssd".into()))
                } else {
                    drop(tags.remove("disk"))
                }
                self.discovery_unless_gone(&name(host));
            }
            Fault::Delete(kind) => {
                let app = ["shop", "ssd"][usize::from(*kind)];
                self.controller.formations.remove(&FormationKey::new(app, "r1"));
            }
            Fault::Wait(millis) => self.run(Duration::from_millis((*millis).into())),
        }
    }

    fn discovery_unless_gone(&mut self, id: &str) {
        if self.hosts[id].registered {
            self.discovery(id);
        }
    }

    fn change_leader(&mut self, delay: Duration) {
        self.term += 1;
        let before = self.leader;
        self.leader = (before + 1) % SCHEDULERS;
        let term = self.term;
        let leader = self.leader;
        self.event_to(leader, crate::Event::Leader { ours: true, term });
        self.event_later(before, delay, crate::Event::Leader { ours: false, term });
    }

    /// Removes all faults.
    fn heal(&mut self) {
        self.log.push(format!("{:?} healed", self.now));
        self.controller.down = false;
        for id in self.hosts.keys().map(ToString::to_string).collect::<Vec<_>>() {
            let host = self.host(&id);
            (host.refuses, host.draining) = (None, false);
            reconnect(self, &id);
        }
    }

    /// Invariant: after recovery, the current state equals the desired one.
    fn check_converged(&mut self) {
        let world = &self.schedulers[self.leader].world;
        let mut wrong = Vec::new();
        for (app, kind) in TYPES {
            let key = FormationKey::new(app, "r1");
            let desired = self.controller.formations.get(&key).map_or(0, |it| it.processes[kind]);
            let spread: BTreeMap<_, _> = self.spread(app, "r1", kind).into_iter().collect();
            let total = usize::try_from(desired).unwrap();
            if kind == "agent" {
                let exact = self.hosts.keys().all(|id| spread.get(id.as_str()).copied().unwrap_or(0) == total);
                if !exact {
                    wrong.push(format!("{kind}: {spread:?} and not {desired} on each host"));
                }
            } else {
                let blocked = world.jobs().filter(|job| job.app.as_str() == app && *job.kind == *kind).filter(|job| {
                    matches!(job.phase, Phase::Pending { .. }) && job.waiting.as_ref().is_some_and(|it| it.blocks())
                });
                let runs = spread.values().sum::<usize>();
                let blocked = blocked.count();
                let matching = self.hosts.values().any(|host| host.tags.contains_key("disk"));
                let may_block = app == "ssd" && !matching;
                if runs + blocked != total || (blocked > 0 && !may_block) {
                    wrong.push(format!(
                        "{kind} of {app}: {runs} run, {blocked} blocked, {desired} desired: {:?}",
                        self.reasons()
                    ));
                }
                let matches = |id: &str| app != "ssd" || self.hosts[id].tags.contains_key("disk");
                if spread.keys().any(|id| !matches(id)) {
                    wrong.push(format!("{kind} of {app} runs on hosts without its tags: {spread:?}"));
                }
            }
            let pending = self.controller.formations.get(&key).and_then(|it| it.pending_scale_request.as_ref());
            if pending.is_some() && !world.jobs().any(|job| matches!(job.phase, Phase::Pending { .. })) {
                wrong.push(format!("{app}: the scale request is not complete"));
            }
        }
        let up =
            |host: &super::cluster::SimHost| host.jobs.values().filter(|job| job.report.status.is_active()).count();
        let active: usize = self.hosts.values().map(up).sum();
        let reported = self.controller.jobs.values().filter(|job| job.state == Some(JobState::Up)).count();
        let other = self
            .controller
            .active()
            .iter()
            .filter(|job| !matches!(job.state, Some(JobState::Up | JobState::Blocked)))
            .count();
        if reported != active || other != 0 {
            wrong
                .push(format!("{active} jobs run, the controller has {reported} that are up and {other} on their way"));
        }
        self.violations.extend(wrong);
    }

    fn simulate(faults: &[Fault], seed: u64) -> Self {
        Self::simulate_with(None, faults, seed)
    }

    /// The same with a rule of the plan broken.
    fn simulate_with(mutation: Option<Mutation>, faults: &[Fault], seed: u64) -> Self {
        let mut cluster = initial_cluster(seed);
        cluster.mutation = mutation;
        for fault in faults {
            cluster.inject(fault);
            cluster.run(Duration::from_millis(50));
        }
        cluster.heal();
        cluster.run(Duration::from_secs(150));
        cluster.check_converged();
        cluster
    }
}

/// How many histories a run goes through, in place of proptest's own number: a few seconds of them.
const CASES: u32 = 96;
const USUAL_CASES: u32 = 256;

/// Uses the same histories in every run, so that the test is not flaky. `PROPTEST_RNG_SEED` chooses others, and
/// `PROPTEST_CASES` sets their number.
fn config() -> ProptestConfig {
    let mut config = ProptestConfig { failure_persistence: None, max_shrink_iters: 500, ..ProptestConfig::default() };
    if config.rng_seed == RngSeed::Random {
        config.rng_seed = RngSeed::Fixed(0);
    }
    if config.cases == USUAL_CASES {
        config.cases = CASES;
    }
    config
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn the_cluster_converges_after_any_history(faults in faults(), seed: u64) {
        let cluster = Cluster::simulate(&faults, seed);
        prop_assert!(cluster.violations.is_empty(), "{}\n{}", cluster.violations.join("\n"), cluster.log.join("\n"));
    }
}
