//! The things that every step of an apply works with.

use std::time::Duration;

use flynn_core::ApiState;
use flynn_core::auth::{Caller, Rights};
use flynn_operations::Attempt;
use flynn_project_plan::{Cluster, Target};
use flynn_store::{self as store, Change, Error, Result};
use flynn_types::access::Role;
use flynn_types::controller::App;
use flynn_types::error::ApiError;

use super::notes::{AppNotes, Notes, Order};
use crate::live;
use crate::table::{self, StoredProject};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(400);

pub(super) struct Step<'a> {
    pub(super) api: &'a ApiState,
    pub(super) attempt: &'a Attempt,
    pub(super) project: StoredProject,
    pub(super) order: Order,
    pub(super) notes: Notes,
    pub(super) caller: Caller,
}

/// Returns an error after which the apply goes back.
pub(super) fn failure(text: String) -> Error {
    ApiError::conflict(text.replace('\0', "")).into()
}

impl<'a> Step<'a> {
    /// Returns `None` if the apply has finished.
    pub(super) async fn load(api: &'a ApiState, attempt: &'a Attempt, notes: Notes) -> Result<Option<Self>> {
        let sql = &mut *api.sql().await?;
        let project = StoredProject::get(sql, notes.project_id).await?;
        let row = sqlx::query("SELECT pending FROM projects WHERE id = $1").bind(project.id).fetch_one(sql).await?;
        let Some(order) = table::unseal(&row, "pending")? else { return Ok(None) };

        // The request has checked the caller's right to deploy each app. Quotas, domains and other apps are checked as we go.
        let apps = project.members.values().map(|member| (member.owned.app.id.clone(), Role::Admin)).collect();
        let teams = notes.role.map(|role| (project.team.clone(), role)).into_iter().collect();
        let rights = if notes.is_admin { Rights::Everything } else { Rights::Member { teams, apps } };
        Ok(Some(Self {
            api,
            attempt,
            project,
            order,
            notes,
            caller: Caller::new(&attempt.author, String::new(), rights),
        }))
    }

    pub(super) fn services(&self) -> Vec<String> {
        self.notes.apps.keys().cloned().collect()
    }

    pub(super) fn notes_of(&mut self, service: &str) -> &mut AppNotes {
        self.notes.apps.entry(service.to_owned()).or_default()
    }

    /// Saves the notes with a transaction. Fails if the operation was cancelled, or another controller continues it.
    pub(super) async fn commit(&self, mut change: Change) -> Result<()> {
        self.attempt.save(change.sql(), &self.notes).await?;
        change.commit().await
    }

    /// Like [`Self::commit`]. It comes before each rule that has a transaction of its own.
    pub(super) async fn save(&self) -> Result<()> {
        self.commit(self.api.change().await?).await
    }

    pub(super) async fn app(&self, service: &str) -> Result<App> {
        store::app::get(&mut *self.api.sql().await?, &self.project.member(service)?.owned.app.id).await
    }

    /// Reads the apps' state. It has each app that changes.
    pub(super) async fn cluster(&mut self) -> Result<Cluster> {
        let sql = &mut *self.api.sql().await?;
        self.project = StoredProject::get(sql, self.project.id).await?;
        for service in self.notes.apps.keys() {
            self.project.member(service)?;
        }
        live::cluster(self.api, sql, &self.project).await
    }

    pub(super) fn target<'t>(&'t self, cluster: &'t Cluster, service: &'t str) -> Target<'t> {
        Target { goal: &self.order.goal, last: &self.project.applied, cluster, service }
    }
}
