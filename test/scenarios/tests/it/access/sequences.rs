//! Two teams, their tokens and a person who changes teams type commands in a random order.
//!
//! A round has each command once. Everybody whom the model forbids a command tries it first, and then somebody who may.
//! `script/test-everyday --access` sets the number of steps.

use std::collections::BTreeSet;

use flynn_scenarios::{Credential, Platform, seeded_rng};
use flynn_types::controller::ResourceAttachment;
use flynn_types::router::Route;
use http::Method;
use rand::rngs::StdRng;
use rand::seq::{IteratorRandom as _, SliceRandom as _};
use serde_json::Value;

use super::model::{Actor, Kind, Model, ModelApp, resources_of};
use super::start_app;
use crate::users_push_code::Repository;

const TEAMS: [&str; 2] = ["web", "other"];
/// There are few names, so that apps often get one that another app has had.
const NAMES: [&str; 5] = ["pay", "blog", "wiki", "mail", "chat"];
const APP_COUNT: usize = 4;

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    ChangeTeams,
    Rename,
    Move,
    Delete,
    Undelete,
    Clone,
    Attach,
    Purge,
    Link,
    Unlink,
    Rollback,
    Restore,
}

pub(super) const ROUND: [Step; 12] = [
    Step::ChangeTeams,
    Step::Rename,
    Step::Move,
    Step::Delete,
    Step::Undelete,
    Step::Clone,
    Step::Attach,
    Step::Purge,
    Step::Link,
    Step::Unlink,
    Step::Rollback,
    Step::Restore,
];

struct Sequence<'a> {
    platform: &'a Platform,
    operator: &'a Repository<'a>,
    random: StdRng,
    model: Model,
    /// The apps and links of the backup.
    saved: (Vec<ModelApp>, BTreeSet<(usize, usize)>),
}

#[expect(clippy::print_stderr, reason = "shown when the test fails")]
pub(super) fn run(platform: &Platform, operator: &Repository<'_>, steps: usize) {
    let mut sequence = Sequence::start(platform, operator);
    sequence.model.check(platform);

    let mut round = Vec::new();
    for number in 1..=steps {
        if round.is_empty() {
            round.extend(ROUND);
            round.shuffle(&mut sequence.random);
        }

        let step = round.pop().unwrap();
        eprintln!("step {number}: {step:?}");
        sequence.apply(step);
        sequence.model.check(platform);
    }
}

fn actors(platform: &Platform, operator: &Repository<'_>) -> Vec<Actor> {
    let actor = |name, kind, credential, teams: &[&'static str]| Actor {
        name,
        kind,
        credential,
        teams: teams.iter().copied().collect(),
        known_urls: BTreeSet::new(),
    };
    let person = |name, team| {
        actor(name, Kind::Person, platform.join(&format!("{name}@example.com"), team, "admin").unwrap(), &[team])
    };
    let token = |owner: &Actor, options: &str| {
        let printed = operator.run(&owner.credential.typing(&format!("flynn token create {options} ci 2>/dev/null")));
        Credential(printed.trim().to_owned())
    };

    // Eve changes teams. Sam stays in both, so that somebody always has a role on both sides of a crossing.
    let [ann, bob, mut eve, mut sam] =
        [person("ann", "web"), person("bob", "other"), person("eve", "web"), person("sam", "web")];
    for member in [&mut eve, &mut sam] {
        operator.run(&format!("flynn team add --role admin other {}@example.com", member.name));
        member.teams.insert("other");
    }
    let tokens = [
        actor("eve's token", Kind::PersonalToken, token(&eve, "--all-apps --actions all"), &TEAMS),
        actor("web's token", Kind::DeployToken, token(&ann, "--team web --all-apps"), &["web"]),
        actor("other's token", Kind::DeployToken, token(&bob, "--team other --all-apps"), &["other"]),
    ];
    [ann, bob, eve, sam].into_iter().chain(tokens).collect()
}

impl<'a> Sequence<'a> {
    fn start(platform: &'a Platform, operator: &'a Repository<'a>) -> Self {
        operator.run("flynn team create web; flynn team create other");
        let apps = std::thread::scope(|scope| {
            let start = |(name, team): (&'static str, &'static str)| {
                scope.spawn(move || {
                    let id = start_app(platform, operator, team, name).id;
                    ModelApp { id, name: name.to_owned(), team, is_deleted: false }
                })
            };
            let threads: Vec<_> = NAMES.into_iter().zip(TEAMS.into_iter().cycle()).take(APP_COUNT).map(start).collect();
            threads.into_iter().map(|thread| thread.join().unwrap()).collect::<Vec<_>>()
        });

        // The backup has a link and a shared database, which later moves turn into crossings.
        operator.run("flynn -a pay link wiki; flynn -a mail resource attach blog/postgres --as EXTRA");
        let model = Model { actors: actors(platform, operator), apps, links: BTreeSet::from([(0, 2)]) };
        operator.run("flynn cluster backup -q --file teams.tar");

        let saved = (model.apps.clone(), model.links.clone());
        Self { platform, operator, random: seeded_rng("access"), model, saved }
    }

    fn apply(&mut self, step: Step) {
        let mut live: Vec<_> = self.model.live_apps().map(|(index, _)| index).collect();
        live.shuffle(&mut self.random);
        let (first, second) = (live[0], live[1]);
        let (app, other) = (self.model.apps[first].clone(), self.model.apps[second].clone());
        let flynn = format!("flynn -a {}", app.name);

        match step {
            Step::ChangeTeams => self.change_teams(),
            Step::Rename => {
                let name = self.free_name();
                self.attempt(&format!("{flynn} rename {name}"), |actor| actor.has_every_right(&app));
                self.model.apps[first].name = name;
            }
            Step::Move => self.move_app(first),
            Step::Delete if live.len() > 2 => {
                self.attempt(&format!("{flynn} delete -y"), |actor| actor.has_every_right(&app));
                self.model.apps[first].is_deleted = true;
            }
            Step::Delete | Step::Undelete => self.undelete(first),
            Step::Clone => {
                self.drop_extra_databases(&app);
                let line = format!("{flynn} resource clone {}/postgres --as EXTRA", other.name);
                self.attempt(&line, |actor| actor.may_deploy(&app) && actor.has_every_right(&other));
            }
            Step::Attach => {
                self.drop_extra_databases(&app);
                self.refuse_crossing(&app, |name| format!("{flynn} resource attach {name}/postgres --as EXTRA"));
                let line = format!("{flynn} resource attach {}/postgres --as EXTRA", other.name);
                self.attempt(&line, |actor| actor.may_deploy(&app) && app.team == other.team);
            }
            Step::Purge => {
                self.refuse(&format!("{flynn} resource remove -y --purge postgres"), |actor| {
                    actor.has_every_right(&app)
                });
                self.drop_extra_databases(&app);
            }
            Step::Link => {
                self.refuse_crossing(&app, |name| format!("{flynn} link {name}"));
                let is_within_team = app.team == other.team;
                self.attempt(&format!("{flynn} link {}", other.name), |actor| is_within_team && actor.may_deploy(&app));
                self.model.links.extend(is_within_team.then_some((first, second)));
            }
            Step::Unlink => self.unlink(&live),
            Step::Rollback => {
                self.attempt(&format!("{flynn} env set COLOUR=blue; {flynn} release rollback -y"), |actor| {
                    actor.may_deploy(&app)
                });
            }
            Step::Restore => self.restore(first),
        }
    }

    /// Lets everybody try a command who may not.
    fn refuse(&self, line: &str, is_allowed: impl Fn(&Actor) -> bool) {
        for actor in self.model.actors.iter().filter(|actor| !is_allowed(actor)) {
            let (succeeded, output) = self.operator.attempt(&actor.credential.typing(line));
            assert!(!succeeded, "{} may not type {line}: {output}", actor.name);
        }
    }

    /// Lets everybody try a command with the name of an app of the other team.
    fn refuse_crossing(&self, app: &ModelApp, line: impl Fn(&str) -> String) {
        if let Some((_, foreign)) = self.model.live_apps().find(|(_, other)| other.team != app.team) {
            self.refuse(&line(&foreign.name), |_| false);
        }
    }

    /// Like [`Self::refuse`]. Then a person who may types the command, if there is one. Returns the output.
    #[expect(clippy::print_stderr, reason = "shown when the test fails")]
    fn attempt(&mut self, line: &str, is_allowed: impl Fn(&Actor) -> bool) -> Option<String> {
        self.refuse(line, &is_allowed);

        let people = self.model.actors.iter().filter(|actor| actor.kind == Kind::Person && is_allowed(actor));
        let person = people.choose(&mut self.random);
        eprintln!("  {}: {line}", person.map_or("nobody", |person| person.name));
        Some(self.operator.run(&person?.credential.typing(line)))
    }

    /// Types the commands with which the lines of this output end.
    fn follow_advice(&self, output: &str, about: &str) {
        for line in output.lines().filter(|line| line.contains(about)) {
            if let Some(start) = line.rfind("flynn -a ") {
                self.operator.run(line[start..].trim_end_matches(['.', '`']));
            }
        }
    }

    /// A renamed app keeps the address of its former name, so this takes that away.
    fn free_name(&mut self) -> String {
        let free = NAMES.iter().filter(|name| self.model.live_apps().all(|(_, app)| app.name != **name));
        let name = *free.choose(&mut self.random).unwrap();

        let routes = self.platform.call(Method::GET, "/routes", Value::Null).unwrap();
        let routes: Vec<Route> = serde_json::from_value(routes).unwrap();
        for route in routes.iter().filter(|route| route.domain == Platform::domain(name)) {
            let path = format!("{}/routes/http/{}", route.parent_ref.trim_start_matches("controller"), route.id);
            self.platform.call(Method::DELETE, &path, Value::Null).unwrap();
        }
        name.to_owned()
    }

    fn change_teams(&mut self) {
        let team = TEAMS.into_iter().choose(&mut self.random).unwrap();
        let is_leaving = self.model.actors.iter().any(|actor| actor.name == "eve" && actor.teams.contains(team));
        let words = if is_leaving { "remove --rotate" } else { "add --role admin" };
        let line = format!("flynn team {words} {team} eve@example.com");

        self.refuse(&line, |actor| actor.teams.contains(team) && actor.kind != Kind::DeployToken);
        let lead = self.model.actors.iter().find(|actor| actor.teams.contains(team)).unwrap();
        self.operator.run(&lead.credential.typing(&line));

        for actor in self.model.actors.iter_mut().filter(|actor| actor.name.starts_with("eve")) {
            if !actor.teams.remove(team) {
                actor.teams.insert(team);
            }
        }
    }

    /// The operator has no exception either, because the command lacks `--force`.
    fn move_app(&mut self, index: usize) {
        let app = self.model.apps[index].clone();
        let team = TEAMS.into_iter().find(|team| *team != app.team).unwrap();
        let line = format!("flynn -a {} access move {team}", app.name);
        self.refuse(&line, |actor| actor.teams.len() == TEAMS.len());

        let is_touched = |(source, target): &(usize, usize)| [*source, *target].contains(&index);
        let is_live =
            |(source, target): &(usize, usize)| [source, target].iter().all(|end| !self.model.apps[**end].is_deleted);
        let is_linked = self.model.links.iter().any(|link| is_touched(link) && is_live(link));
        if is_linked || resources_of(self.platform, &app).iter().any(|resource| resource.apps.len() > 1) {
            let refusal = self.operator.refused(&line);
            self.follow_advice(&refusal, " unlink ");
            self.stop_sharing(&app);
        }

        self.operator.run(&line);
        self.model.apps[index].team = team;
        self.model.links.retain(|link| !is_touched(link));

        // The former team knows the passwords, as the command says.
        for resource in resources_of(self.platform, &app) {
            self.operator.run(&format!("flynn -a {} resource rotate -y {}", app.name, resource.id));
        }
    }

    /// Every app keeps its main database.
    fn stop_sharing(&self, app: &ModelApp) {
        self.drop_extra_databases(app);
        for resource in resources_of(self.platform, app) {
            for (_, user) in self.model.live_apps().filter(|(_, it)| it.id != app.id && resource.apps.contains(&it.id))
            {
                self.operator.run(&format!("flynn -a {} resource detach {}", user.name, resource.id));
            }
        }
    }

    /// Leaves the app with its main database, so that the cluster does not grow with the number of steps.
    fn drop_extra_databases(&self, app: &ModelApp) {
        let attachments = self.platform.call(Method::GET, &format!("/apps/{}/attachments", app.id), Value::Null);
        let attachments: Vec<ResourceAttachment> = serde_json::from_value(attachments.unwrap()).unwrap();

        for resource in attachments.into_iter().filter(|it| !it.is_main).map(|it| it.resource) {
            let words = if resource.apps.len() > 1 { "detach" } else { "remove -y postgres" };
            self.operator.run(&format!("flynn -a {} resource {words} {}", app.name, resource.id));
        }
    }

    /// Deletes the app `fallback` first, if no app is deleted.
    fn undelete(&mut self, fallback: usize) {
        let deleted = (0..APP_COUNT).filter(|index| self.model.apps[*index].is_deleted).choose(&mut self.random);
        let index = deleted.unwrap_or(fallback);
        let app = self.model.apps[index].clone();
        if deleted.is_none() {
            self.operator.run(&format!("flynn -a {} delete -y", app.name));
            self.model.apps[index].is_deleted = true;
        }

        let name = self.free_name();
        let output =
            self.attempt(&format!("flynn undelete --as {name} {}", app.id), |actor| actor.has_every_right(&app));
        self.model.apps[index] = ModelApp { name, is_deleted: false, ..app };

        let output = output.unwrap();
        self.follow_advice(&output, "may still know");
        self.replace_lost_database(index);
    }

    /// A main database that the app had shared may have gone with the other app.
    fn replace_lost_database(&self, index: usize) {
        let name = &self.model.apps[index].name;
        if !self.operator.attempt(&format!("flynn -a {name} env get DATABASE_URL")).0 {
            self.operator.run(&format!(
                "export FLYNN_APP={name}; flynn resource add postgres; flynn pg psql -- -c 'CREATE TABLE orders (id int)'"
            ));
        }
    }

    fn unlink(&mut self, live: &[usize]) {
        let links = self.model.links.iter().filter(|(source, target)| live.contains(source) && live.contains(target));
        let Some(&link) = links.choose(&mut self.random) else { return };
        let [source, target] = [link.0, link.1].map(|index| self.model.apps[index].clone());

        self.attempt(&format!("flynn -a {} unlink --from {}", target.name, source.name), |actor| {
            actor.may_deploy(&target)
        });
        self.model.links.remove(&link);
    }

    /// The backup is from before the first step, so it has former names, teams, links and passwords.
    fn restore(&mut self, index: usize) {
        let line = format!("flynn cluster restore -q -y --file teams.tar --app {}", self.saved.0[index].name);
        self.refuse(&line, |_| false);
        self.operator.run(&line);

        let apps = &self.model.apps;
        for &(source, target) in self.saved.1.iter().filter(|(source, target)| [*source, *target].contains(&index)) {
            if !apps[source].is_deleted && !apps[target].is_deleted && apps[source].team == apps[target].team {
                self.model.links.insert((source, target));
            }
        }
    }
}
