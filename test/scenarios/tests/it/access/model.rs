//! The access that two teams expect, and its comparison with a cluster through the API, the network and the databases.

use std::collections::{BTreeMap, BTreeSet};

use flynn_harness::wait_until;
use flynn_scenarios::{CHANGE_TIMEOUT, Credential, Platform};
use flynn_types::controller::Resource;
use http::{Method, StatusCode};
use serde_json::{Value, json};

use super::{ask_job, job_address};

/// Lists that may show objects of several apps.
const LISTS: [&str; 8] =
    ["/apps", "/releases", "/resources", "/routes", "/deleted", "/events?count=200", "/active-jobs", "/network"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// An admin of their teams.
    Person,
    /// Has every action in all teams of its owner.
    PersonalToken,
    /// Belongs to a team, and can only deploy.
    DeployToken,
}

#[derive(Debug)]
pub(super) struct Actor {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) credential: Credential,
    pub(super) teams: BTreeSet<&'static str>,
    /// Every address of a database that the API has shown to this actor, and that has not been seen to fail for good.
    pub(super) known_urls: BTreeSet<String>,
}

#[derive(Clone, Debug)]
pub(super) struct ModelApp {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) team: &'static str,
    pub(super) is_deleted: bool,
}

#[derive(Debug)]
pub(super) struct Model {
    pub(super) actors: Vec<Actor>,
    pub(super) apps: Vec<ModelApp>,
    /// From one index of `apps` to another.
    pub(super) links: BTreeSet<(usize, usize)>,
}

impl Actor {
    pub(super) fn may_deploy(&self, app: &ModelApp) -> bool {
        self.teams.contains(app.team)
    }

    /// Whether the actor may see secrets, delete and manage.
    pub(super) fn has_every_right(&self, app: &ModelApp) -> bool {
        self.may_deploy(app) && self.kind != Kind::DeployToken
    }
}

pub(super) fn resources_of(platform: &Platform, app: &ModelApp) -> Vec<Resource> {
    serde_json::from_value(platform.call(Method::GET, &format!("/apps/{}/resources", app.id), Value::Null).unwrap())
        .unwrap()
}

fn database_of(url: &str) -> &str {
    url.rsplit('/').next().unwrap()
}

impl Model {
    pub(super) fn live_apps(&self) -> impl Iterator<Item = (usize, &ModelApp)> + Clone {
        self.apps.iter().enumerate().filter(|(_, app)| !app.is_deleted)
    }

    pub(super) fn check(&mut self, platform: &Platform) {
        let mut users: BTreeMap<String, Vec<ModelApp>> = BTreeMap::new();
        for (_, app) in self.live_apps() {
            for resource in resources_of(platform, app) {
                users.entry(resource.env["DATABASE_URL"].clone()).or_default().push(app.clone());
            }
        }
        for (url, apps) in &users {
            assert!(apps.iter().all(|app| app.team == apps[0].team), "two teams share {url}: {apps:?}");
        }

        for actor in &mut self.actors {
            check_lists(platform, actor, &self.apps, &users);
            for app in self.apps.iter().filter(|app| !app.is_deleted) {
                check_rights(platform, actor, app);
            }
        }
        self.check_network(platform);
        self.check_databases(platform, &users);
    }

    /// Hosts learn of a change of the rules a moment after the command.
    fn check_network(&self, platform: &Platform) {
        let reached_from = |(source, app): (usize, &ModelApp)| {
            let mut targets = BTreeMap::new();
            for (target, other) in self.live_apps().filter(|(target, _)| *target != source) {
                targets.insert(format!("tcp://{}", job_address(platform, &other.id)?), (source, target));
            }
            let reached = ask_job(platform, &app.id, "/probe", &targets.keys().cloned().collect());
            anyhow::Ok(reached.iter().map(|url| targets[url]).collect::<Vec<_>>())
        };

        let mut expected = self.links.clone();
        expected.retain(|(source, target)| !self.apps[*source].is_deleted && !self.apps[*target].is_deleted);
        wait_until(CHANGE_TIMEOUT, "jobs reach only the apps that they are linked to", || {
            let reached = std::thread::scope(|scope| {
                let threads: Vec<_> = self.live_apps().map(|app| scope.spawn(move || reached_from(app))).collect();
                threads.into_iter().map(|thread| thread.join().unwrap()).collect::<anyhow::Result<Vec<_>>>()
            });
            let reached = BTreeSet::from_iter(reached?.concat());
            anyhow::ensure!(reached == expected, "{reached:?} instead of {expected:?}");
            Ok(())
        })
        .unwrap();
    }

    /// `users` has the apps of each database, by its present address.
    fn check_databases(&self, platform: &Platform, users: &BTreeMap<String, Vec<ModelApp>>) {
        let mut urls: BTreeSet<_> = self.actors.iter().flat_map(|actor| actor.known_urls.clone()).collect();
        urls.extend(users.keys().cloned());

        // A valid login must not open the next database either.
        let present: Vec<_> = users.keys().collect();
        let crossed = present.iter().zip(present.iter().cycle().skip(1)).filter(|(own, next)| own != next);
        urls.extend(crossed.map(|(own, next)| own.replace(database_of(own), database_of(next))));

        // All databases are in one server, which the job of every app reaches.
        let (_, app) = self.live_apps().next().unwrap();
        let working = ask_job(platform, &app.id, "/probe", &urls);
        assert_eq!(working, users.keys().cloned().collect(), "only the present addresses work");

        for actor in &self.actors {
            for url in actor.known_urls.intersection(&working) {
                assert!(
                    actor.has_every_right(&users[url][0]),
                    "{} can use the database of {:?}",
                    actor.name,
                    users[url]
                );
            }
        }
    }
}

fn check_lists(platform: &Platform, actor: &Actor, apps: &[ModelApp], users: &BTreeMap<String, Vec<ModelApp>>) {
    for path in LISTS {
        let text = platform.api_as(&actor.credential, Method::GET, path, &Value::Null).unwrap().text();
        for app in apps.iter().filter(|app| !actor.has_every_right(app)) {
            assert!(
                !text.contains(&format!("secret-of-{}", app.id)),
                "{path} shows {} the secret of {app:?}",
                actor.name
            );
        }
        for (url, _) in users.iter().filter(|(_, apps)| !actor.has_every_right(&apps[0])) {
            let password = url.split([':', '@']).nth(2).unwrap();
            assert!(!text.contains(password), "{path} shows {} the password of {url}", actor.name);
        }

        for app in apps.iter().filter(|_| path == "/apps") {
            assert_eq!(
                text.contains(&app.id),
                actor.may_deploy(app) && !app.is_deleted,
                "{} lists {app:?}",
                actor.name
            );
        }
    }
}

fn check_rights(platform: &Platform, actor: &mut Actor, app: &ModelApp) {
    let request = |method, path: &str, body| {
        platform.api_as(&actor.credential, method, &format!("/apps/{}{path}", app.id), &body).unwrap()
    };

    let has_secret = request(Method::GET, "/release", Value::Null).text().contains(&format!("secret-of-{}", app.id));
    assert_eq!(has_secret, actor.has_every_right(app), "{} reads the secret of {app:?}", actor.name);

    let has_changed = request(Method::POST, "", json!({"deploy_timeout": 120})).status == StatusCode::OK;
    assert_eq!(has_changed, actor.may_deploy(app), "{} changes {app:?}", actor.name);

    let resources = serde_json::from_slice::<Vec<Resource>>(&request(Method::GET, "/resources", Value::Null).body);
    let urls = resources.into_iter().flatten().filter_map(|mut resource| resource.env.remove("DATABASE_URL"));
    actor.known_urls.extend(urls.filter(|url| url.starts_with("postgres://")));
}
