//! The app that has previews.

use std::collections::BTreeMap;

use flynn_core::auth::{Caller, Rights};
use flynn_store::access::OwnedApp;
use flynn_store::repository::Connection;
use flynn_store::{self as store, AppUuid, Result};
use flynn_types::access::Role;
use flynn_types::preview::{PreviewData, PreviewSettings};
use sqlx::PgConnection;

/// The name in releases, operations and the audit log.
pub(crate) const AUTHOR: &str = "previews";

pub(crate) struct Parent {
    pub(crate) owned: OwnedApp,
    pub(crate) settings: PreviewSettings,
    pub(crate) connection: Connection,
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
        let connection = store::repository::of_app(sql, id).await?.filter(|_| !owned.app.is_system());
        Ok(connection.map(|connection| Self { owned, settings, connection }))
    }

    /// Returns the caller for the controller's own changes, to whom the team's quota and domains apply.
    pub(crate) fn caller(&self) -> Caller {
        let teams = BTreeMap::from([(self.owned.team.clone(), Role::Admin)]);
        Caller::new(AUTHOR, String::new(), Rights::Member { teams, apps: BTreeMap::new() })
    }

    /// Says what an admin has to decide before anything of a protected app reaches a preview.
    pub(crate) fn missing_consent(&self) -> Option<&'static str> {
        if !self.owned.is_protected {
            None
        } else if !self.connection.is_from_admin {
            Some("the app is protected, so an admin has to connect the repository again")
        } else if disclosure(&self.settings) != disclosure(&self.connection.approved_previews) {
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
