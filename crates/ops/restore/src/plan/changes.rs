//! Notices that a plan is out of date. People may confirm a plan long after it was made, and earlier apps take time too.

use flynn_backup::restore::LOADING_VARIABLE;
use flynn_types::controller::Resource;
use flynn_types::deleted::DeletedObject;

use super::{AppPlan, DatabaseAction, Plan};

impl AppPlan<'_> {
    /// Returns the value of [`LOADING_VARIABLE`] for the resource that gets the data of a saved one.
    pub(crate) fn loading_label(&self, saved_id: &str) -> String {
        format!("{saved_id} of {}", self.saved.app.name)
    }
}

impl Plan<'_> {
    /// Describes a change since the plan was made that its actions on the databases of an app have not assumed.
    pub(crate) fn find_change(
        &self,
        app: &AppPlan<'_>,
        resources: &[Resource],
        deleted: &[DeletedObject],
    ) -> Option<String> {
        let planned = &self.live.resources;
        if let Some(existing) = app.existing()
            && ids_of(resources, &existing.app.id) != ids_of(planned, &existing.app.id)
        {
            return Some(format!("{} has other resources now", existing.app.name));
        }

        for role in app.saved.databases() {
            let id = role.resource.id.as_str();
            let label = app.loading_label(id);
            let mut loading = resources.iter().filter(|it| it.env.get(LOADING_VARIABLE) == Some(&label));
            if loading.any(|it| planned.iter().all(|known| known.id != it.id)) {
                return Some(format!("another restore has begun to load the database {id}"));
            }

            let present = resources.iter().find(|it| it.id == id);
            match &self.databases[id] {
                DatabaseAction::Recreate => {
                    // The list of deleted objects does not show which resources a deleted app has taken with it.
                    let may_be_deleted = deleted.iter().any(|it| it.id == id || self.lineage.is_possible_id(&it.id));
                    if may_be_deleted || present.is_some_and(|it| !it.env.contains_key(LOADING_VARIABLE)) {
                        return Some(format!("the cluster may have data of the database {id} again"));
                    }
                }
                DatabaseAction::Swap => {
                    let holders = planned.iter().find(|it| it.id == id).map(|it| &it.apps)?;
                    if present.is_none_or(|it| it.apps.iter().any(|holder| !holders.contains(holder))) {
                        return Some(format!("the resource {id} was removed, or another app has attached it"));
                    }
                }
                _ => {}
            }
        }
        None
    }

    /// Returns the id of a resource of these apps whose variables have changed since the plan was made. The restore would not
    /// recognise the new password in their releases.
    pub(crate) fn find_rotated<'r>(&self, app_ids: &[&str], resources: &'r [Resource]) -> Option<&'r str> {
        let is_attached = |resource: &&Resource| resource.apps.iter().any(|app| app_ids.contains(&app.as_str()));
        let has_changed = |resource: &&Resource| {
            let mut planned = self.live.resources.iter().filter(is_attached);
            planned.any(|it| it.id == resource.id && it.env != resource.env)
        };
        resources.iter().find(has_changed).map(|resource| resource.id.as_str())
    }
}

/// Returns the sorted ids of an app's resources.
fn ids_of<'a>(resources: &'a [Resource], app_id: &str) -> Vec<&'a str> {
    let attached = resources.iter().filter(|it| it.apps.iter().any(|id| id == app_id));
    let mut ids: Vec<_> = attached.map(|it| it.id.as_str()).collect();
    ids.sort_unstable();
    ids
}
