//! The app that has previews.

use std::collections::BTreeMap;

use flynn_core::auth::{Caller, Rights};
use flynn_store::access::OwnedApp;
use flynn_store::{self as store, AppUuid, Result, invalid};
use flynn_types::access::Role;
use flynn_types::preview::{PreviewData, PreviewSettings};
use sqlx::PgConnection;

use crate::origin::Origin;

/// The name in releases, operations and the audit log.
pub(crate) const AUTHOR: &str = "previews";

pub(crate) struct Parent {
    pub(crate) owned: OwnedApp,
    pub(crate) settings: PreviewSettings,
    pub(crate) origin: Origin,
}

/// Returns the settings that take something out of the parent.
fn disclosure(settings: &PreviewSettings) -> impl PartialEq {
    (settings.data, &settings.mask, settings.data_for_forks, &settings.inherit, settings.schedules)
}

impl Parent {
    /// Returns `None` if the app is deleted, has no repository, or has previews turned off.
    pub(crate) async fn load(sql: &mut PgConnection, id: AppUuid) -> Result<Option<Self>> {
        let Some(owned) = store::access::get_all(sql, &[id]).await?.pop() else { return Ok(None) };
        let Some(settings) = PreviewSettings::of(&owned.app.meta) else { return Ok(None) };
        let origin = Origin::of(sql, id).await?.filter(|_| !owned.app.is_system());
        Ok(origin.map(|origin| Self { owned, settings, origin }))
    }

    /// Like [`Self::load`], for an operation on a child in `team`. Fails if the parent may no longer give anything to that child.
    pub(crate) async fn load_for_child(sql: &mut PgConnection, id: AppUuid, team: &str) -> Result<Self> {
        let parent = Self::load(sql, id).await?;
        let parent = parent.filter(|parent| parent.owned.team == team && parent.missing_consent().is_none());
        parent.ok_or_else(|| invalid("", "the app no longer has previews"))
    }

    pub(crate) fn apps(&self) -> Vec<&OwnedApp> {
        self.origin.apps(&self.owned)
    }

    /// Returns the caller for the controller's own changes, to whom the team's quota and domains apply.
    pub(crate) fn caller(&self) -> Caller {
        let teams = BTreeMap::from([(self.owned.team.clone(), Role::Admin)]);
        Caller::new(AUTHOR, String::new(), Rights::Member { teams, apps: BTreeMap::new() })
    }

    /// Says what an admin has to decide before anything of a protected app reaches a preview.
    pub(crate) fn missing_consent(&self) -> Option<&'static str> {
        if !self.apps().iter().any(|owned| owned.is_protected) {
            None
        } else if !self.origin.is_from_admin && self.origin.project.is_some() {
            Some("an app of the project is protected, so an admin has to choose the followed branch again")
        } else if !self.origin.is_from_admin {
            Some("the app is protected, so an admin has to connect the repository again")
        } else if disclosure(&self.settings) != disclosure(&self.origin.approved) {
            Some("the app is protected, so an admin has to confirm its settings with `flynn preview on`")
        } else {
            None
        }
    }

    pub(crate) fn needs_seed(&self) -> bool {
        self.settings.data != PreviewData::Empty && self.missing_consent().is_none()
    }

    pub(crate) fn gives_data(&self, is_fork: bool) -> bool {
        self.settings.data != PreviewData::Empty && (!is_fork || self.settings.data_for_forks)
    }
}
