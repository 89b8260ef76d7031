//! Finds the apps of the cluster that stem from the apps of a backup, by their ids.
//!
//! Usually that is one app: the original, or the app that an earlier restore made after the original was deleted. Both exist
//! once the original is undeleted under another name. If the backup has both too, each is an app of its own. Otherwise the
//! one with the saved name has taken the place of the saved app.

use std::collections::{BTreeMap, BTreeSet};

use crate::ids::Ids;
use crate::survey::{LiveApp, LiveCluster};

pub(super) struct Lineage<'a> {
    /// The names of all apps in the backup by their ids, also of those outside the restore.
    pub(super) saved_names: &'a BTreeMap<String, String>,
    /// The ids that the apps of the backup may have in the cluster.
    possible_ids: BTreeSet<String>,
    /// The apps that stem from each saved app, by its id in the backup. The one that has taken its place comes last: the app
    /// with the saved name, or else the one that was restored most recently.
    descendants: BTreeMap<&'a str, Vec<&'a LiveApp>>,
}

impl<'a> Lineage<'a> {
    pub(super) fn new(saved_names: &'a BTreeMap<String, String>, live: &'a LiveCluster, ids: &Ids) -> Self {
        let user_apps = live.apps.iter().filter(|it| !it.app.is_system());
        let live_by_id: BTreeMap<_, _> = user_apps.map(|it| (&it.app.id, it)).collect();

        let mut lineage = Self { saved_names, possible_ids: BTreeSet::new(), descendants: BTreeMap::new() };
        for (saved_id, saved_name) in saved_names {
            let own_ids = ids.of_app(saved_id);
            let saved_successors: Vec<_> = own_ids[1..].iter().filter_map(|id| saved_names.get_key_value(id)).collect();
            let is_saved_successor = |it: &LiveApp| {
                let mut successors = saved_successors.iter();
                it.app.id != *saved_id && successors.any(|(id, name)| it.app.id == **id || it.app.name == **name)
            };

            let found = own_ids.iter().filter_map(|id| live_by_id.get(id).copied());
            let mut descendants: Vec<_> = found.filter(|it| !is_saved_successor(it)).collect();
            descendants.sort_by_key(|it| it.app.name == *saved_name);

            lineage.descendants.insert(saved_id, descendants);
            lineage.possible_ids.extend(own_ids);
        }
        lineage
    }

    /// Returns the app that has taken the place of a saved app, if there is one.
    ///
    /// If several apps stem from it and none has its name, only a person can choose. The error then has their names, the oldest
    /// app first.
    pub(super) fn find(&self, saved_id: &str) -> Result<Option<&'a LiveApp>, Vec<&'a str>> {
        let descendants = self.descendants.get(saved_id).map_or(&[][..], Vec::as_slice);
        match descendants {
            [_, .., last] if self.saved_names.get(saved_id) != Some(&last.app.name) => {
                Err(descendants.iter().map(|it| it.app.name.as_str()).collect())
            }
            _ => Ok(descendants.last().copied()),
        }
    }

    /// Whether an app of the backup may have this id in the cluster. The app need not exist.
    pub(super) fn is_possible_id(&self, id: &str) -> bool {
        self.possible_ids.contains(id)
    }

    /// Whether this app of the cluster stems from an app of the backup.
    pub(super) fn has(&self, app_id: &str) -> bool {
        self.descendants.values().flatten().any(|it| it.app.id == app_id)
    }

    /// Whether these apps include an undeleted original, but not the app that has taken its place.
    pub(super) fn has_original_without_successor(&self, app_ids: &[&str]) -> bool {
        let is_included = |it: &&LiveApp| app_ids.contains(&it.app.id.as_str());
        let mut families = self.descendants.values().filter_map(|apps| apps.split_last());
        families.any(|(successor, originals)| originals.iter().any(is_included) && !is_included(successor))
    }
}
