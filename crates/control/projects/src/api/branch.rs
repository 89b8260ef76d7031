//! The branch that a project follows, and the webhook that reports its pushes.

use axum::Json;
use axum::extract::{Path, Request, State};
use axum::response::{IntoResponse as _, Response};
use flynn_builds::webhook::{self, Delivery};
use flynn_builds::{deploy_key, source};
use flynn_core::auth::{Caller, Permission};
use flynn_core::{ApiState, audit};
use flynn_database::encryption::encrypt_json;
use flynn_endpoints::{Endpoints, Field, Input, Kind, RequestBody, Rule};
use flynn_project_types::{Branch, join_path};
use flynn_store::{self as store, Error, Result, invalid};
use flynn_types::access::{Action, Role};
use rand::distr::{Alphanumeric, SampleString as _};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::table::{StoredBranch, StoredProject};

const SECRET_LEN: usize = 40;

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
struct BranchSettings {
    url: String,
    /// The default is `main`.
    branch: String,
    /// Paths in the repository. Empty means the usual names in its top folder.
    files: Vec<String>,
}

impl RequestBody for BranchSettings {
    const RULES: &[Rule] = &[];
    const FIELDS: &'static [Field] = &[("url", Kind::NAME), ("branch", Kind::NAME), ("files", Kind::List(&Kind::NAME))];
}

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .put("/projects/{project}/branch", Permission::AnyCaller, "Apply each push to a branch", follow)
        .request::<BranchSettings>()
        .delete("/projects/{project}/branch", Permission::AnyCaller, "Stop following the branch", unfollow)
        .post("/webhooks/projects/{id}", Permission::Public, "Receive a signed push event for a project", receive)
}

pub(super) fn describe(api: &ApiState, project: &StoredProject) -> Option<Branch> {
    let StoredBranch { url, branch, files, deploy_key, .. } = project.branch.clone()?;
    let webhook_url =
        format!("https://controller.{}/webhooks/projects/{}", api.config.default_route_domain, project.id);
    Some(Branch {
        url,
        branch,
        files,
        deploy_key,
        webhook_url,
        webhook_secret: String::new(),
        last_push: project.last_push.clone(),
    })
}

async fn follow(
    State(api): State<ApiState>,
    caller: Caller,
    Path(name): Path<String>,
    Input(settings): Input<BranchSettings>,
) -> Result<Json<Branch>> {
    let mut change = api.change().await?;
    let mut project = StoredProject::authorized(change.sql(), &caller, Action::Deploy, &name).await?;
    // Pushes may add apps, and go on after a token has expired.
    caller.require_in_team(change.sql(), Role::Developer, &project.team).await?;

    let mut branch = project.branch.unwrap_or_default();
    branch.url = settings.url.trim().to_owned();
    branch.branch = if settings.branch.is_empty() { "main".to_owned() } else { settings.branch };
    source::check_git(&branch.url, &branch.branch)?;
    let files: Option<_> = settings.files.iter().map(|file| join_path("", file)).collect();
    branch.files = files.ok_or_else(|| invalid("files", "must be paths in the repository"))?;

    branch.is_from_admin = project.members.values().all(|member| caller.may(Action::Manage, &member.owned));
    if branch.signing_key.is_empty() {
        let key = deploy_key::generate(&format!("flynn-{name}"))?;
        branch.private_key.clone_from(key.private.expose());
        branch.deploy_key = key.public;
        branch.signing_key = Alphanumeric.sample_string(&mut rand::rng(), SECRET_LEN);
    }

    let update = sqlx::query("UPDATE projects SET branch = $2 WHERE id = $1");
    update.bind(project.id).bind(encrypt_json("branch", &branch)).execute(change.sql()).await?;
    audit::describe(format!("Apply each push to {} of {} to the project {name}", branch.branch, branch.url));
    change.commit().await?;

    let webhook_secret = branch.signing_key.clone();
    project.branch = Some(branch);
    Ok(Json(Branch { webhook_secret, ..describe(&api, &project).unwrap_or_default() }))
}

async fn unfollow(State(api): State<ApiState>, caller: Caller, Path(name): Path<String>) -> Result<()> {
    let mut change = api.change().await?;
    let project = StoredProject::authorized(change.sql(), &caller, Action::Deploy, &name).await?;
    let update = sqlx::query("UPDATE projects SET branch = NULL, pushed_by = NULL, last_push = '' WHERE id = $1");
    update.bind(project.id).execute(change.sql()).await?;
    change.commit().await
}

async fn receive(State(api): State<ApiState>, Path(id): Path<String>, request: Request) -> Result<Response> {
    let project = StoredProject::get(&mut *api.sql().await?, store::parse_uuid(&id)?).await?;
    let branch = project.branch.ok_or(Error::NotFound)?;

    let (head, body) = request.into_parts();
    let (_permit, payload) = flynn_builds::read_payload(body).await?;
    let author = match webhook::read(&head.headers, &payload, &branch.signing_key, &branch.branch)? {
        Delivery::Push { author } => author,
        Delivery::Ignored(reason) => return Ok(reason.into_response()),
    };

    let outcome = "The push waits to be applied.";
    let update =
        sqlx::query("UPDATE projects SET pushed_by = $2, push_count = push_count + 1, last_push = $3 WHERE id = $1");
    update.bind(project.id).bind(author).bind(outcome).execute(&mut *api.sql().await?).await?;
    api.wakeups.project_pushes.wake();
    Ok(outcome.into_response())
}
