//! The functions with which `flynn-previews` runs a pull request as a second project.

use std::collections::{BTreeMap, BTreeSet};

use flynn_core::ApiState;
use flynn_core::auth::Caller;
use flynn_project_plan::Cluster;
use flynn_store::{self as store, AppUuid, Result};
use sqlx::PgConnection;
use uuid::Uuid;

pub use crate::planning::PreviewOrder;
use crate::planning::{self, MAX_NAME_LEN, Planned};
use crate::table::{Member, StoredProject};
use crate::{live, start};

/// Returns the project whose file has the app's code, and the app's name in that file.
pub async fn project_of(sql: &mut PgConnection, app_id: AppUuid) -> Result<Option<(StoredProject, String)>> {
    let select = sqlx::query_as("SELECT project_id, service FROM project_members WHERE id = $1").bind(app_id);
    let member: Option<(Uuid, String)> = select.fetch_optional(&mut *sql).await?;
    let Some((id, service)) = member else { return Ok(None) };

    let project = StoredProject::get(sql, id).await?;
    Ok(project.has_code_for(&service).then_some((project, service)))
}

/// Returns the ids of a project's apps. A project that is gone has none.
pub async fn app_ids(sql: &mut PgConnection, id: Uuid) -> Result<Vec<AppUuid>> {
    let select = sqlx::query_scalar("SELECT id FROM project_members WHERE project_id = $1 ORDER BY service");
    Ok(select.bind(id).fetch_all(sql).await?)
}

/// Returns a valid name for a project that ends with `suffix`.
pub fn name(parent: &StoredProject, suffix: &str) -> String {
    let room = MAX_NAME_LEN.saturating_sub(suffix.len() + 1);
    format!("{}-{suffix}", format!("{:.room$}", parent.name).trim_end_matches('-'))
}

/// Returns the variables of the file that the masking command gets in a seed of this service.
pub async fn variables_for_mask(
    sql: &mut PgConnection,
    project: &StoredProject,
    service: &str,
    seed: AppUuid,
) -> Result<BTreeMap<String, String>> {
    let seed = Member { owned: store::access::get(sql, seed).await?, short_names: BTreeSet::new() };
    let cluster = Cluster { apps: [(service.to_owned(), live::app(sql, &seed).await?)].into(), ..Cluster::default() };
    Ok(flynn_project_plan::variables_for_mask(&project.applied, &cluster, service))
}

/// Deletes a project whose apps are gone, with its secrets.
pub async fn forget(sql: &mut PgConnection, id: Uuid) -> Result<()> {
    sqlx::query("DELETE FROM projects WHERE id = $1").bind(id).execute(sql).await?;
    Ok(())
}

/// The plan for one commit. Its caller creates the apps and their routes before the start.
pub struct PreviewPlan(Planned);

impl PreviewPlan {
    pub async fn new(api: &ApiState, caller: &Caller, project: StoredProject, order: PreviewOrder<'_>) -> Result<Self> {
        let planned = Box::pin(planning::plan_preview(api, caller, project, order)).await?;
        planned.check_not_refused()?;
        Ok(Self(planned))
    }

    pub fn project(&mut self) -> &mut StoredProject {
        &mut self.0.project
    }

    /// Returns the services of the file that have no app yet.
    pub fn new_services(&self) -> Vec<String> {
        let services = self.0.goal.description.apps.keys();
        services.filter(|service| !self.0.project.members.contains_key(*service)).cloned().collect()
    }

    /// Returns the parent's variables that the files refer to, and that the preview does not get.
    pub fn missing_variables(&self) -> &[String] {
        &self.0.missing_variables
    }

    /// Starts the apply, unless the commit changes nothing.
    pub async fn start(self, api: &ApiState, caller: &Caller) -> Result<()> {
        Box::pin(start::apply(api, caller, self.0, &BTreeMap::new())).await.map(drop)
    }
}
