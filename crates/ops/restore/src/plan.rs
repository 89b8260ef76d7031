//! Decides what a restore does to each app, team and database. Pure.

mod changes;
mod databases;
mod describe;
mod lineage;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use flynn_types::access::DEFAULT_TEAM;
use flynn_types::controller::{App, app_meta};

pub(crate) use databases::{DatabaseAction, displaced_by, is_former};
use lineage::Lineage;

use crate::ids::Ids;
use crate::projects::Membership;
use crate::saved::SavedApp;
use crate::survey::{LiveApp, LiveCluster};

/// The facts about a backup that the plan needs.
pub(crate) struct Backup<'a> {
    /// The apps to restore.
    pub(crate) apps: &'a [SavedApp],
    /// The names of all apps in the backup by their ids, also with `--app`.
    pub(crate) names: &'a BTreeMap<String, String>,
    /// The id of each team, by its name.
    pub(crate) teams: &'a BTreeMap<String, String>,
    /// The only app already has the name that `--as` gives it.
    pub(crate) is_copy: bool,
}

pub(crate) struct Plan<'a> {
    pub(crate) apps: Vec<AppPlan<'a>>,
    /// By the resource's id in the backup.
    pub(crate) databases: BTreeMap<&'a str, DatabaseAction<'a>>,
    /// The name that each team of the backup has in the cluster.
    pub(crate) teams: BTreeMap<String, String>,
    /// The cluster as it was when the plan was made.
    live: &'a LiveCluster,
    lineage: Lineage<'a>,
}

pub(crate) struct AppPlan<'a> {
    pub(crate) saved: &'a SavedApp,
    pub(crate) target: Target<'a>,
    /// The team in which the app would be created.
    pub(crate) team: String,
}

pub(crate) enum Target<'a> {
    New,
    Existing(&'a LiveApp),
    /// A system app has this name.
    LeftOut,
    /// Has the reason and the remedy.
    Refused(String),
}

impl<'a> AppPlan<'a> {
    pub(crate) fn is_restored(&self) -> bool {
        matches!(self.target, Target::New | Target::Existing(_))
    }

    pub(crate) fn existing(&self) -> Option<&'a LiveApp> {
        if let Target::Existing(live) = self.target { Some(live) } else { None }
    }

    /// Returns the project that the app joins. An app that has moved must not bring the project's secrets to its new team.
    pub(crate) fn project(&self) -> Option<&'a Membership> {
        let has_moved = self.existing().is_some_and(|live| live.team != self.team);
        self.saved.project.as_ref().filter(|_| !has_moved)
    }
}

impl<'a> Plan<'a> {
    /// Compares the saved apps with those of the cluster. Apps that are not in the backup stay as they are.
    pub(crate) fn new(backup: &Backup<'a>, live: &'a LiveCluster, ids: &Ids) -> Self {
        let teams = team_names(backup.teams, &live.teams);
        let lineage = Lineage::new(backup.names, live, ids);

        let mut apps = Vec::new();
        for saved in backup.apps {
            let team = teams.get(&saved.access.team).unwrap_or(&saved.access.team).clone();
            let target = if backup.is_copy {
                match_copy(saved, namesake_of(saved, live), &team, ids)
            } else {
                match_original(saved, &team, backup, live, &lineage)
            };
            apps.push(AppPlan { saved, target: refuse_if_incomplete(saved, target), team });
        }

        let databases = databases::plan(&apps, live, &lineage, backup.is_copy);
        Self { apps, databases, teams, live, lineage }
    }

    /// Returns the id that a saved app has in the cluster, which is another one after its deletion and an earlier restore.
    /// Fails with a reason if it may be any of several apps.
    pub(crate) fn present_id<'b>(&'b self, saved_id: &'b str) -> Result<&'b str, String> {
        match self.lineage.find(saved_id) {
            Ok(found) => Ok(found.map_or(saved_id, |it| &it.app.id)),
            Err(names) => Err(format!("{} may now be any of the apps {}", self.saved_name(saved_id), names.join(", "))),
        }
    }

    /// Returns the name of any app in the backup, also of one outside the restore. An unknown app is called by its id.
    pub(crate) fn saved_name<'b>(&'b self, saved_id: &'b str) -> &'b str {
        self.lineage.saved_names.get(saved_id).map_or(saved_id, String::as_str)
    }

    /// Returns the apps to restore. Apps that share a database are in one group, and switch together or not at all.
    pub(crate) fn groups(&self) -> Vec<Vec<&AppPlan<'a>>> {
        let mut groups: Vec<Vec<&AppPlan<'a>>> = Vec::new();
        for app in self.apps.iter().filter(|app| app.is_restored()) {
            let ids = app.saved.databases().map(|it| it.resource.id.as_str());
            let loaded: Vec<_> = ids.filter(|id| self.databases[id].is_loaded()).collect();
            let belongs_with = |other: &&AppPlan<'_>| {
                let is_same_project =
                    app.saved.project.is_some() && app.saved.project_name() == other.saved.project_name();
                is_same_project || loaded.iter().any(|id| other.saved.role_of(id).is_some())
            };
            let (sharing, others): (Vec<_>, Vec<_>) =
                groups.into_iter().partition(|group| group.iter().any(belongs_with));

            groups = others;
            groups.push(sharing.into_iter().flatten().chain([app]).collect());
        }
        groups
    }
}

/// A team whose name was taken again after its deletion comes back under another name. The teams of another cluster join the
/// teams that have their names.
fn team_names(saved: &BTreeMap<String, String>, live: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    // The default team is as old as its cluster.
    let is_same_cluster = saved.get(DEFAULT_TEAM) == live.get(DEFAULT_TEAM);

    let mut names = BTreeMap::new();
    for (name, id) in saved {
        let here = match live.iter().find(|(_, live_id)| *live_id == id) {
            Some((live_name, _)) => live_name.clone(),
            None if is_same_cluster && live.contains_key(name) => format!("{:.20}-{id:.8}", name.trim_end_matches('-')),
            None => name.clone(),
        };
        names.insert(name.clone(), here);
    }
    names
}

/// Returns the app that a restore without `--as` would replace by the backup's only app.
pub(crate) fn original<'a>(backup: &Backup<'a>, live: &'a LiveCluster, ids: &Ids) -> Option<&'a App> {
    let [saved] = backup.apps else { return None };
    let teams = team_names(backup.teams, &live.teams);
    let team = teams.get(&saved.access.team).unwrap_or(&saved.access.team);

    match match_original(saved, team, backup, live, &Lineage::new(backup.names, live, ids)) {
        Target::Existing(original) => Some(&original.app),
        Target::New | Target::LeftOut | Target::Refused(_) => None,
    }
}

fn namesake_of<'a>(saved: &SavedApp, live: &'a LiveCluster) -> Option<&'a LiveApp> {
    live.apps.iter().find(|it| it.app.name == saved.app.name)
}

/// `team` is the name that the saved app's team has in the cluster.
fn match_original<'a>(
    saved: &SavedApp,
    team: &String,
    backup: &Backup<'_>,
    live: &'a LiveCluster,
    lineage: &Lineage<'a>,
) -> Target<'a> {
    if let Some(target) = match_by_id(saved, lineage) {
        return target;
    }

    // Any cluster's default team stands for "no team". Other teams are the same only if their ids are.
    let is_same_team = team == DEFAULT_TEAM || live.teams.get(team) == backup.teams.get(&saved.access.team);
    match_by_name(saved, namesake_of(saved, live), is_same_team.then_some(team), lineage)
}

/// Returns `None` if no app of the cluster stems from the saved one.
fn match_by_id<'a>(saved: &SavedApp, lineage: &Lineage<'a>) -> Option<Target<'a>> {
    let name = &saved.app.name;
    match lineage.find(&saved.app.id) {
        Ok(found) => found.map(Target::Existing),
        Err(names) => Some(Target::Refused(format!(
            "it may be any of the apps {}, of which the first is the oldest. Restore it with `--app {name} --as NAME`, or \
             first give the right one its saved name with `flynn -a APP rename {name}`",
            names.join(", ")
        ))),
    }
}

/// `team` is the saved app's team, if the cluster has that very team.
fn match_by_name<'a>(
    saved: &SavedApp,
    namesake: Option<&'a LiveApp>,
    team: Option<&String>,
    lineage: &Lineage<'_>,
) -> Target<'a> {
    let Some(namesake) = namesake else { return Target::New };
    let name = &saved.app.name;
    let owner = if namesake.app.is_system() {
        return Target::LeftOut;
    } else if lineage.has(&namesake.app.id) {
        "an app that has another name in the backup".to_owned()
    } else if team != Some(&namesake.team) {
        format!("an app of another team ({})", namesake.team)
    } else {
        return Target::Existing(namesake);
    };
    Target::Refused(format!(
        "its name now belongs to {owner}. Restore it with `--app {name} --as NAME`, or first rename the other app with \
         `flynn -a {name} rename NAME` and remove its former route"
    ))
}

/// Only an interrupted restore of the same copy may be repeated.
fn match_copy<'a>(saved: &SavedApp, namesake: Option<&'a LiveApp>, team: &str, ids: &Ids) -> Target<'a> {
    let Some(live) = namesake else { return Target::New };
    if live.team == team
        && live.app.meta.get(app_meta::UNFINISHED_RESTORE) == Some(&ids.mark(&live.app.id, &saved.app.id))
    {
        return Target::Existing(live);
    }
    Target::Refused(format!("the app {} exists: choose another name for the copy", saved.app.name))
}

/// A new app without its volume is better than no app. An existing app must not get old rows beside its present files.
fn refuse_if_incomplete<'a>(saved: &SavedApp, target: Target<'a>) -> Target<'a> {
    if !matches!(target, Target::New | Target::Existing(_)) {
        return target;
    }
    if let Some(lacking) = saved.databases().find(|it| !is_former(it) && saved.lacks_data_of(&it.resource.id)) {
        let (provider, id) = (&lacking.provider_name, &lacking.resource.id);
        return Target::Refused(format!(
            "the backup lacks the data of its {provider} resource {id}. Choose another backup"
        ));
    }
    match (&target, saved.missing_volumes.first()) {
        (Target::Existing(live), Some(path)) if !live.app.is_half_restored() => Target::Refused(format!(
            "the backup lacks its volume at {path}. Choose another backup, or restore the rest with `--app {} --as NAME`",
            saved.app.name
        )),
        _ => target,
    }
}
