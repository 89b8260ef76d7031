//! Creates a plan's project and apps, and starts the operation that does the rest.

use std::collections::BTreeMap;

use flynn_core::auth::Caller;
use flynn_core::operations::request_error;
use flynn_core::{ApiState, apps, audit};
use flynn_database::encryption::encrypt_json;
use flynn_operations::NewOperation;
use flynn_project_types::Applied;
use flynn_project_types::receiver::{CodeOrder, Remote};
use flynn_store::{HasUuid as _, Result, draft, invalid};
use flynn_types::controller::App;
use flynn_types::error::ApiError;
use sqlx::PgConnection;
use uuid::Uuid;

use crate::apply::{self, AppNotes, Notes, Order};
use crate::planning::Planned;
use crate::table::{self, StoredProject};
use crate::templates;

pub(crate) async fn apply(
    api: &ApiState,
    caller: &Caller,
    mut planned: Planned,
    uploads: &BTreeMap<String, String>,
) -> Result<Applied> {
    planned.check_not_refused()?;
    if !planned.plan.needs.is_empty() {
        return Err(invalid("", "the request lacks files that its plan needs"));
    }
    planned.project.check_idle(&mut *api.sql().await?).await?;
    check_no_restore(&planned.project)?;
    let (builds, apps) = share_builds(&mut *api.sql().await?, caller, &planned, uploads).await?;
    if !planned.goal.is_preview {
        add_members(api, caller, &mut planned).await?;
    }

    let Planned { project, goal, env, remote, .. } = planned;
    let mut change = api.change().await?;
    lock_unchanged(change.sql(), &project).await?;
    if remote.is_some() {
        // The last push no longer waits for a person.
        sqlx::query("UPDATE projects SET last_push = '' WHERE id = $1").bind(project.id).execute(change.sql()).await?;
    }

    project.members.values().for_each(|member| audit::touches_app(&member.owned));
    let changed = if apps.is_empty() { "no app".to_owned() } else { Vec::from_iter(apps.keys().cloned()).join(", ") };
    audit::describe(format!("Apply the project {}, which changes {changed}", project.name));

    let Some(first) = apps.keys().next() else {
        table::set_applied(change.sql(), project.id, &goal, &env).await?;
        change.commit().await?;
        return Ok(Applied { project: project.name, operation: None });
    };
    let app_id = project.member(first)?.owned.id.0;

    // A volume may be set up with a new password even if the apply fails. Changed values wait for its success.
    let mut kept = env.clone();
    kept.extend(project.env.clone());

    let order = Order { goal, env, builds };
    let notes =
        Notes { project_id: project.id, is_admin: caller.is_admin(), role: caller.role_in_team(&project.team), apps };
    let new = NewOperation {
        kind: apply::KIND,
        app_id,
        objects: vec![project.id],
        description: format!("Apply the project {}", project.name),
        author: caller.name.clone(),
        steps: apply::steps(&order, &notes),
        data: serde_json::json!(notes),
    };
    let operation = flynn_operations::start(change.sql(), new).await.map_err(request_error)?;

    let update = sqlx::query(
        "UPDATE projects SET env = $2, pending = $3, operation_app_id = $4, operation_id = $5::uuid WHERE id = $1",
    );
    let update = update.bind(project.id).bind(encrypt_json("env", &kept)).bind(table::seal(&order));
    update.bind(app_id).bind(&operation.id).execute(change.sql()).await?;
    change.commit().await?;

    api.wakeups.operations.wake();
    Ok(Applied { project: project.name, operation: Some(operation) })
}

/// A restore stops its apps while it replaces their data, and the apply would start them.
pub(crate) fn check_no_restore(project: &StoredProject) -> Result<()> {
    let mut apps = project.members.values().map(|member| &member.owned.app);
    let Some(app) = apps.find(|app| app.is_half_restored()) else { return Ok(()) };

    let advice =
        "wait for its end. If it has failed, have it repeated, or delete the app if the restore has created it";
    Err(ApiError::conflict(format!("the restore of {} is unfinished: {advice}", app.name)).into())
}

/// Fails if another apply or a restore has come between the plan and this transaction.
async fn lock_unchanged(sql: &mut PgConnection, planned: &StoredProject) -> Result<()> {
    sqlx::query("SELECT FROM projects WHERE id = $1 FOR UPDATE").bind(planned.id).execute(&mut *sql).await?;
    let present = StoredProject::get(sql, planned.id).await?;
    if (present.operation, &present.env) != (planned.operation, &planned.env) {
        return Err(ApiError::conflict("another apply has just changed the project: apply again").into());
    }
    check_no_restore(&present)
}

/// Returns the builds, and the notes of the apps that change. Apps with the same image get one build.
async fn share_builds(
    sql: &mut PgConnection,
    caller: &Caller,
    planned: &Planned,
    uploads: &BTreeMap<String, String>,
) -> Result<(BTreeMap<String, CodeOrder>, BTreeMap<String, AppNotes>)> {
    let mut builds = BTreeMap::<String, CodeOrder>::new();
    let mut apps = BTreeMap::new();
    for (service, work) in &planned.work {
        let mut notes = AppNotes { releases: work.releases, ..AppNotes::default() };
        if work.builds {
            let sources = &planned.goal.sources;
            let order = code_order(sql, caller, planned, service, uploads).await?;

            // Buildpacks compile an app's variables in.
            let is_image = !order.image.is_empty() || !order.dockerfile.is_empty();
            let builder =
                builds.keys().find(|other| is_image && sources[*other] == sources[service]).unwrap_or(service).clone();
            builds.entry(builder.clone()).or_insert(order);
            notes.built_by = Some(builder);
        }
        apps.insert(service.clone(), notes);
    }
    Ok((builds, apps))
}

async fn code_order(
    sql: &mut PgConnection,
    caller: &Caller,
    planned: &Planned,
    service: &str,
    uploads: &BTreeMap<String, String>,
) -> Result<CodeOrder> {
    let app = &planned.goal.description.apps[service];
    let Some(build) = app.build.clone() else {
        return Ok(CodeOrder { image: app.image.clone(), ..CodeOrder::default() });
    };
    let order =
        CodeOrder { dockerfile: build.dockerfile, target: build.target, env: build.args, ..CodeOrder::default() };

    let other =
        (!build.git.is_empty()).then(|| Remote { url: build.git, reference: build.reference, ..Remote::default() });
    if let Some(remote) = other.or_else(|| planned.remote.clone()) {
        return Ok(CodeOrder { remote: Some(remote), folder: build.folder, ..order });
    }

    if let Some(template) = &planned.template {
        return Ok(CodeOrder { files: templates::files_to_build(template, &build.folder)?, ..order });
    }

    let id: Uuid = uploads.get(&build.folder).and_then(|id| id.parse().ok()).unwrap_or_default();
    let select = sqlx::query_scalar(
        "SELECT bool_and(uploader = $2) AND count(*) = max(position) + 1 FROM project_uploads WHERE id = $1",
    );
    let is_complete: Option<bool> = select.bind(id).bind(&caller.name).fetch_one(sql).await?;
    if is_complete != Some(true) {
        return Err(invalid("uploads", format!("lacks the folder ./{}", build.folder)));
    }
    Ok(CodeOrder { upload: id.to_string(), ..order })
}

/// An operation belongs to an app, so the apps come first. They stay empty if it cannot start.
async fn add_members(api: &ApiState, caller: &Caller, planned: &mut Planned) -> Result<()> {
    let project = &mut planned.project;
    for (service, app) in &planned.goal.description.apps {
        if project.members.get(service).is_some_and(|member| !member.short_names.is_empty()) {
            continue;
        }

        // Each app gets its own entry in the audit log.
        let mut entry = audit::with(|draft| draft.entry.clone());
        entry.description = format!("Take the app {} into the project {}", app.app, project.name);
        let own = draft::Draft { entry, is_due: true, is_authenticated: true, ..draft::Draft::default() };
        draft::collect(own, add_member(api, caller, project, service, &app.app)).await.0?;
    }
    Ok(())
}

async fn add_member(
    api: &ApiState,
    caller: &Caller,
    project: &mut StoredProject,
    service: &str,
    name: &str,
) -> Result<()> {
    let new = App { name: name.to_owned(), ..App::default() };
    let (mut change, app) = match project.members.get(service) {
        Some(member) => (api.change().await?, member.owned.app.clone()),
        None => apps::begin_creation(api, caller, new, project.team.clone()).await?,
    };

    project.add_member(change.sql(), service, app.uuid()?).await?;
    audit::concerns_app(&project.member(service)?.owned, false);
    change.commit().await
}
