//! Decides where the saved data of each database goes.

use std::collections::BTreeMap;

use flynn_backup::restore::LOADING_VARIABLE;
use flynn_types::controller::{Resource, ResourceAttachment};
use flynn_types::deleted::DeletedObject;
use flynn_types::operation::former_name;

use super::AppPlan;
use super::lineage::Lineage;
use crate::survey::{LiveCluster, instance_of};

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum DatabaseAction<'a> {
    /// The cluster has no data under the saved id and credentials, so the database gets them again.
    Recreate,
    /// A new resource gets the data, in a server like the saved one.
    LoadBeside,
    /// Like `LoadBeside`, in a dedicated instance, because the shared one takes no writes.
    LoadDedicated,
    /// The database is in the platform's own server, and keeps its URL.
    Swap,
    /// Apps outside the restore use the database, so the restored apps get it as it is.
    Stay { resource: &'a Resource, users: Vec<&'a str> },
    /// The database had been replaced before the backup, and the app either still has it or cannot get it back.
    Skip,
}

impl DatabaseAction<'_> {
    pub(crate) fn is_loaded(&self) -> bool {
        !matches!(self, Self::Stay { .. } | Self::Skip)
    }
}

/// Whether the app merely keeps this resource, after a copy has replaced it.
pub(crate) fn is_former(attachment: &ResourceAttachment) -> bool {
    !attachment.is_main && attachment.name == former_name(&attachment.resource.id)
}

/// Returns the present attachments that have the name or the place of a saved one, and then the saved resource itself.
pub(crate) fn displaced_by<'a>(
    role: &ResourceAttachment,
    present: &'a [ResourceAttachment],
) -> Vec<&'a ResourceAttachment> {
    let mut displaced = Vec::new();
    for attachment in present {
        let has_place = role.is_main && attachment.is_main && role.provider_name == attachment.provider_name;
        let has_name = !role.name.is_empty() && role.name == attachment.name;
        if has_place || has_name || attachment.resource.id == role.resource.id {
            displaced.push(attachment);
        }
    }
    displaced.sort_by_key(|it| it.resource.id == role.resource.id);
    displaced
}

pub(super) fn plan<'a>(
    apps: &[AppPlan<'a>],
    live: &'a LiveCluster,
    lineage: &Lineage<'a>,
    is_copy: bool,
) -> BTreeMap<&'a str, DatabaseAction<'a>> {
    let restored: Vec<_> = apps.iter().filter(|app| app.is_restored()).collect();
    let planner = Planner { restored, live, lineage, is_copy };

    let mut actions = BTreeMap::new();
    for role in planner.restored.iter().flat_map(|app| app.saved.databases()) {
        actions.entry(role.resource.id.as_str()).or_insert_with(|| planner.action(&role.resource));
    }
    actions
}

struct Planner<'a, 'b> {
    restored: Vec<&'b AppPlan<'a>>,
    live: &'a LiveCluster,
    lineage: &'b Lineage<'a>,
    is_copy: bool,
}

impl<'a> Planner<'a, '_> {
    fn action(&self, saved: &Resource) -> DatabaseAction<'a> {
        let mut resources = self.live.resources.iter();
        let same = resources.find(|it| it.id == saved.id && !it.env.contains_key(LOADING_VARIABLE));

        // Otherwise each round of backup and restore would double the replaced databases.
        if self.restored.iter().filter_map(|app| app.saved.role_of(&saved.id)).all(is_former) {
            let is_attached = same.is_some_and(|it| it.apps.iter().any(|id| self.is_restored(id)));
            if is_attached || self.is_copy || self.restored.iter().any(|app| app.saved.lacks_data_of(&saved.id)) {
                return DatabaseAction::Skip;
            }
        }

        // After an earlier restore or a move, another resource has taken the place of the saved one.
        let in_use = same.filter(|it| !self.users_of(it).is_empty() && !self.belongs_to_undeleted_original(it));
        for resource in in_use.map_or_else(|| self.successors_of(saved), |it| vec![it]) {
            let outside = self.users_of(resource).into_iter().filter(|id| !self.is_restored(id));
            let users: Vec<_> = outside.map(|id| self.live.app(id).map_or(id, |it| &it.app.name)).collect();
            if !users.is_empty() && !self.is_copy && !self.would_cross_teams(saved, resource) {
                return DatabaseAction::Stay { resource, users };
            }
        }

        let instance = instance_of(saved);
        // An app that has attached the database since the backup is in another group, and does not stop for a swap.
        let is_own = in_use.is_some_and(|it| it.apps.iter().all(|id| self.gets_back(id, &saved.id)));
        // The list of deleted objects does not show which resources a deleted app has taken with it.
        let may_be_deleted = self.live.deleted.iter().any(|it| it.id == saved.id || it.kind == DeletedObject::APP);
        if instance.is_some_and(|name| self.live.broken_instances.contains(&name)) {
            DatabaseAction::LoadDedicated
        } else if instance.is_none() && is_own && !self.is_copy {
            DatabaseAction::Swap
        } else if same.is_some() || may_be_deleted || self.is_copy || !self.successors_of(saved).is_empty() {
            // A database that has a successor gets new credentials too: the saved ones may be known to somebody who has left.
            DatabaseAction::LoadBeside
        } else {
            DatabaseAction::Recreate
        }
    }

    /// Whether a restored app would gain a resource that the apps of another team use. It gets a copy of the saved data instead.
    fn would_cross_teams(&self, saved: &Resource, resource: &Resource) -> bool {
        let holders = self.holders_of(&saved.id);
        let mut gaining = holders.filter(|app| app.existing().is_none_or(|it| !resource.apps.contains(&it.app.id)));
        gaining.any(|app| {
            let team = app.existing().map_or(&app.team, |it| &it.team);
            resource.apps.iter().filter_map(|id| self.live.app(id)).any(|user| user.team != *team)
        })
    }

    fn is_restored(&self, app_id: &str) -> bool {
        self.restored.iter().filter_map(|app| app.existing()).any(|it| it.app.id == app_id)
    }

    /// Whether a saved resource came back with an app that was deleted, replaced by a restore, and then undeleted under another
    /// name. The restored apps must not get that resource, unless one of them shares it. If they are all new here, they have no
    /// other database, and join this one like any that is in use.
    fn belongs_to_undeleted_original(&self, resource: &'a Resource) -> bool {
        let users = self.users_of(resource);
        let is_shared = users.iter().any(|id| self.gets_back(id, &resource.id));
        let are_all_new = self.holders_of(&resource.id).all(|app| app.existing().is_none());
        !is_shared && !are_all_new && self.lineage.has_original_without_successor(&users)
    }

    /// Whether the app is restored, and had this resource in the backup.
    fn gets_back(&self, app_id: &str, saved_id: &str) -> bool {
        self.holders_of(saved_id).filter_map(|app| app.existing()).any(|it| it.app.id == app_id)
    }

    /// Returns the restored apps that had this resource in the backup.
    fn holders_of(&self, saved_id: &str) -> impl Iterator<Item = &AppPlan<'a>> {
        self.restored.iter().copied().filter(move |app| app.saved.role_of(saved_id).is_some())
    }

    /// Returns the ids of the apps that have a resource for more than keeping it.
    fn users_of(&self, resource: &'a Resource) -> Vec<&'a str> {
        let mut users = Vec::new();
        for id in &resource.apps {
            let mut attachments = self.live.app(id).into_iter().flat_map(|app| &app.attachments);
            if !attachments.any(|it| it.resource.id == resource.id && is_former(it)) {
                users.push(id.as_str());
            }
        }
        users
    }

    /// Returns the resources that the restored apps now have in the place of a saved one.
    fn successors_of(&self, saved: &Resource) -> Vec<&'a Resource> {
        let mut successors = Vec::new();
        for app in &self.restored {
            let Some((role, existing)) = app.saved.role_of(&saved.id).zip(app.existing()) else { continue };
            let displaced = displaced_by(role, &existing.attachments).into_iter();
            successors.extend(displaced.filter(|it| it.provider_name == role.provider_name).map(|it| &it.resource));
        }
        successors
    }
}
