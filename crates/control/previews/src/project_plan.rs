//! The operation that reads one commit of a project's preview, creates its new apps, and starts its apply.
//!
//! It is an operation because a git server may take minutes, for which the other previews must not wait.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use flynn_core::ApiState;
use flynn_core::app_data::AppData;
use flynn_core::operations::{request_error, run_step};
use flynn_operations::{Attempt, Kind, NewOperation, StepError};
use flynn_project_plan::PreviewRules;
use flynn_projects::StoredProject;
use flynn_projects::previews::{PreviewOrder, PreviewPlan};
use flynn_store::{self as store, AppUuid, Result, invalid};
use flynn_types::preview::VARIABLE_PREFIX;
use serde::{Deserialize, Serialize};
use sqlx::PgConnection;
use uuid::Uuid;

use crate::parent::{AUTHOR, Parent};
use crate::routes::Routes;
use crate::table::StoredPreview;
use crate::{child, project, variables};

const KIND: &str = "preview-plan";

/// The operation's data.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Notes {
    parent_id: Uuid,
    project_id: Uuid,
    git_url: String,
    reference: String,
    is_fork: bool,
    env: BTreeMap<String, String>,
    earlier_apply: Option<(Uuid, Uuid)>,
}

/// Returns the operation's id. The operation holds the id of the preview.
pub(crate) async fn start(
    sql: &mut PgConnection,
    parent: &Parent,
    preview: &StoredPreview,
    app_id: AppUuid,
    project: &StoredProject,
) -> Result<Uuid> {
    let notes = Notes {
        parent_id: parent.owned.id.0,
        project_id: project.id,
        git_url: preview.git_url.clone(),
        reference: preview.reference(),
        is_fork: preview.request.is_fork,
        env: preview.own_variables(),
        earlier_apply: project.operation,
    };
    let new = NewOperation {
        kind: KIND,
        app_id: app_id.0,
        objects: vec![preview.id],
        description: format!("Plan the project {}", project.name),
        author: AUTHOR.to_owned(),
        steps: vec![("plan".to_owned(), "Read the files of the commit".to_owned())],
        data: serde_json::json!(notes),
    };
    store::parse_uuid(&flynn_operations::start(sql, new).await.map_err(request_error)?.id)
}

pub(crate) fn kind(api: &ApiState) -> Arc<dyn Kind> {
    Arc::new(Planning(api.clone()))
}

struct Planning(ApiState);

#[async_trait]
impl Kind for Planning {
    fn name(&self) -> &'static str {
        KIND
    }

    async fn run(&self, attempt: &Attempt) -> Result<(), StepError> {
        run_step(attempt, Box::pin(plan_and_start(&self.0, attempt, attempt.data()?))).await
    }

    /// The new apps stay until the preview ends.
    async fn undo(&self, _: &Attempt) -> Result<(), StepError> {
        Ok(())
    }
}

async fn plan_and_start(api: &ApiState, attempt: &Attempt, notes: Notes) -> Result<()> {
    let copy = StoredProject::get(&mut *api.sql().await?, notes.project_id).await?;
    // An earlier attempt has started the apply, and only its controller did not live to record that.
    if copy.operation != notes.earlier_apply {
        return Ok(());
    }

    let team = store::access::get(&mut *api.sql().await?, AppUuid(attempt.app_id)).await?.team;
    let parent = &Parent::load_for_child(&mut *api.sql().await?, AppUuid(notes.parent_id), &team).await?;
    let order = order(&mut *api.sql().await?, parent, &notes).await?;
    let original = order.parent;
    let mut plan = PreviewPlan::new(api, &parent.caller(), copy, order).await?;

    // Saving fails after a cancellation, so no app appears once the purge has begun.
    let routes = Routes { api, parent, is_fork: notes.is_fork };
    for service in plan.new_services() {
        let (mut change, _) = project::begin_app(&routes, original, plan.project(), &service).await?;
        attempt.save(change.sql(), &notes).await?;
        change.commit().await?;
    }

    let mut change = api.change().await?;
    routes.add_shared_paths(&mut change, original, plan.project()).await?;
    let apps = flynn_projects::previews::app_ids(change.sql(), notes.project_id).await?;
    child::copy_host_keys(change.sql(), parent, &apps).await?;
    if !plan.missing_variables().is_empty() {
        let names = plan.missing_variables().join(", ");
        let text = format!(
            "the preview lacks the parent's {names}; `flynn preview on inherit=NAME` passes a variable on, except to forks"
        );
        attempt.add_message(change.sql(), &text).await?;
    }
    attempt.save(change.sql(), &notes).await?;
    change.commit().await?;

    plan.start(api, &parent.caller()).await
}

/// Collects everything that the preview gets from its parent.
async fn order<'a>(sql: &mut PgConnection, parent: &'a Parent, notes: &Notes) -> Result<PreviewOrder<'a>> {
    let followed = parent.origin.project.as_ref().filter(|_| parent.origin.url == notes.git_url);
    let (original, main_service) =
        followed.ok_or_else(|| invalid("", "the project no longer follows this repository"))?;

    let ids: Vec<_> = parent.apps().iter().map(|owned| owned.id).collect();
    let databases = store::attachment::of_apps(sql, &ids).await?;

    // The project's value for previews must not be replaced by the real value, which its apps have.
    let mut settings = parent.settings.clone();
    settings.inherit.retain(|name| !original.env.contains_key(&format!("{VARIABLE_PREFIX}{name}")));
    let for_previews = |env: &_| variables::named(&settings, env, &databases, notes.is_fork);

    let mut rules = PreviewRules {
        main_service: main_service.clone(),
        linked_service: project::linked_service(sql, original, main_service).await?.unwrap_or_default(),
        sleep: parent.settings.sleep.clone(),
        keeps_schedules: parent.settings.schedules && !notes.is_fork,
        env: notes.env.clone(),
        inherited: BTreeMap::new(),
    };
    for (service, member) in &original.members {
        let deployed = store::release::current_of(sql, &member.owned.app).await?.unwrap_or_default();
        let deployed = AppData::of(sql, &member.owned.app).await?.with_present_passwords(deployed);
        rules.inherited.insert(service.clone(), for_previews(&deployed.env));
    }

    let mut variables = for_previews(&original.env);
    variables.extend(notes.env.clone());
    Ok(PreviewOrder { parent: original, reference: notes.reference.clone(), variables, rules })
}
