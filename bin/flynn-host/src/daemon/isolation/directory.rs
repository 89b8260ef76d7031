//! Which app has which addresses. Each host publishes its part as the metadata of its instance. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::str::FromStr;

use flynn_identity::{Caller, Right};
use flynn_network::AppRules;
use flynn_types::host::{ActiveJob, Job, metadata};
use flynn_types::network::NetworkPolicy;

/// Keys of the metadata. Each value is a list of addresses with spaces between them.
const APP_PREFIX: &str = "app:";
const RECEIVERS: &str = "receivers";
const BUILD_ENDPOINTS: &str = "build-endpoints";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Directory {
    /// By app id.
    apps: BTreeMap<String, BTreeSet<Ipv4Addr>>,
    pub(super) receivers: BTreeSet<Ipv4Addr>,
    pub(super) build_endpoints: BTreeSet<SocketAddrV4>,
    /// By app id. Hosts do not publish these, because each of them finds them in discovery.
    pub(super) databases: BTreeMap<String, BTreeSet<SocketAddrV4>>,
}

/// Whether the job starts builds and serves them.
pub(super) fn is_receiver(job: &Job) -> bool {
    Caller::from(job.identity()).is_granted(Right::ServeBuilds)
}

fn by_app<'a>(jobs: impl Iterator<Item = &'a (Ipv4Addr, ActiveJob)>) -> BTreeMap<String, BTreeSet<Ipv4Addr>> {
    let mut apps: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for (ip, active) in jobs {
        apps.entry(active.job.meta(metadata::APP).to_owned()).or_default().insert(*ip);
    }
    apps
}

fn encode(addresses: &BTreeSet<impl Display>) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

fn decode<T: FromStr>(text: &str) -> impl Iterator<Item = T> {
    text.split(' ').filter_map(|address| address.parse().ok())
}

impl Directory {
    pub(super) fn of(jobs: &[(Ipv4Addr, ActiveJob)], build_endpoints: BTreeSet<SocketAddrV4>) -> Self {
        let receivers = jobs.iter().filter(|(_, active)| is_receiver(&active.job)).map(|(ip, _)| *ip).collect();
        Self { apps: by_app(jobs.iter()), receivers, build_endpoints, databases: BTreeMap::new() }
    }

    pub(super) fn to_meta(&self) -> BTreeMap<String, String> {
        let apps = self.apps.iter().map(|(app, addresses)| (format!("{APP_PREFIX}{app}"), encode(addresses)));
        let builds = [(RECEIVERS, encode(&self.receivers)), (BUILD_ENDPOINTS, encode(&self.build_endpoints))];
        apps.chain(builds.map(|(key, value)| (key.to_owned(), value))).collect()
    }

    /// Returns the apps whose addresses can appear in the rules of this directory's apps.
    pub(super) fn related_apps(&self, policy: &NetworkPolicy) -> BTreeSet<String> {
        let links =
            policy.links.iter().flat_map(|(caller, targets)| targets.iter().map(move |target| [caller, target]));
        let own_links = links.filter(|ends| ends.iter().any(|app| self.apps.contains_key(*app)));
        own_links.flatten().chain(self.apps.keys()).cloned().collect()
    }

    /// Adds another host's part, but only these of its apps. In a large cluster, they are a small share.
    pub(super) fn with(mut self, meta: &BTreeMap<String, String>, apps: &BTreeSet<String>) -> Self {
        for (key, value) in meta {
            match (key.as_str(), key.strip_prefix(APP_PREFIX)) {
                (_, Some(app)) if apps.contains(app) => {
                    self.apps.entry(app.to_owned()).or_default().extend(decode::<Ipv4Addr>(value))
                }
                (RECEIVERS, _) => self.receivers.extend(decode::<Ipv4Addr>(value)),
                (BUILD_ENDPOINTS, _) => self.build_endpoints.extend(decode::<SocketAddrV4>(value)),
                _ => {}
            }
        }
        self
    }

    /// Returns the rules for these jobs. An app with a single job and without links and databases needs none.
    pub(super) fn app_rules(&self, jobs: &[(Ipv4Addr, ActiveJob)], policy: &NetworkPolicy) -> Vec<AppRules> {
        let addresses =
            |apps: Vec<&String>| apps.into_iter().filter_map(|app| self.apps.get(app)).flatten().copied().collect();
        let local = by_app(jobs.iter().filter(|(_, active)| !active.job.identity().is_trusted));
        let rules = local.into_iter().map(|(app, sources)| {
            let targets = policy.links.get(&app).into_iter().flatten().chain([&app]);
            let callers = policy.links.iter().filter(|(_, targets)| targets.contains(&app)).map(|(caller, _)| caller);
            AppRules {
                sources,
                destinations: addresses(targets.collect()),
                callers: addresses(callers.collect()),
                databases: self.databases.get(&app).cloned().unwrap_or_default(),
            }
        });
        rules
            .filter(|rules| rules.destinations.len() > 1 || !rules.callers.is_empty() || !rules.databases.is_empty())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_app_reaches_itself_and_its_links_on_all_hosts() {
        let ip = |last: u8| Ipv4Addr::new(100, 100, 1, last);
        let ips = |lasts: &[u8]| lasts.iter().copied().map(ip).collect();
        let job = |last: u8, app: &str| {
            let job = Job { metadata: [(metadata::APP.to_owned(), app.to_owned())].into(), ..Job::default() };
            (ip(last), ActiveJob { job, ..ActiveJob::default() })
        };
        let here = [job(2, "bank"), job(3, "lonely"), job(4, "shop")];
        let there = Directory::of(&[job(5, "shop"), job(6, "other")], ["10.0.0.1:3128".parse().unwrap()].into());
        let policy = NetworkPolicy { links: [("shop".into(), ["bank".into()].into())].into(), ..Default::default() };
        assert_eq!(Directory::default().with(&there.to_meta(), &there.related_apps(&policy)), there);

        let rules_for = |jobs: &[_]| {
            let own = Directory::of(jobs, BTreeSet::new());
            let related = own.related_apps(&policy);
            own.with(&there.to_meta(), &related).app_rules(jobs, &policy)
        };
        assert_eq!(rules_for(&here[..1])[0].callers, ips(&[5]), "a caller that runs only elsewhere");
        assert!(there.related_apps(&policy).contains("bank"), "a target that runs only elsewhere");

        let rules = rules_for(&here);
        let bank =
            AppRules { sources: ips(&[2]), destinations: ips(&[2]), callers: ips(&[4, 5]), databases: BTreeSet::new() };
        let shop = AppRules {
            sources: ips(&[4]),
            destinations: ips(&[2, 4, 5]),
            callers: ips(&[]),
            databases: BTreeSet::new(),
        };
        assert_eq!(rules, [bank, shop]);
    }
}
