//! The branch that a project follows, and the webhook that reports its pushes and pull requests.

use axum::Json;
use axum::extract::{Path, State};
use flynn_builds::webhook::{Delivery, Event};
use flynn_builds::{Recipient, deploy_key, source};
use flynn_core::auth::{Caller, Permission};
use flynn_core::{ApiState, audit};
use flynn_endpoints::{Endpoints, Field, Input, Kind, RequestBody, Rule};
use flynn_project_types::{Branch, join_path};
use flynn_store::{Error, Result, invalid};
use flynn_types::access::{Action, Role};
use rand::distr::{Alphanumeric, SampleString as _};
use schemars::JsonSchema;
use serde::Deserialize;
use uuid::Uuid;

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
        .post(
            "/webhooks/projects/{id}",
            Permission::Public,
            "Receive a signed push or pull request for a project",
            flynn_builds::receive::<Follower>,
        )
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
    project.check_is_no_preview(change.sql()).await?;

    let mut branch = StoredBranch::lock(change.sql(), project.id).await?.unwrap_or_default();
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

    branch.save(change.sql(), project.id).await?;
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
    change.commit().await?;

    api.wakeups.previews.wake();
    Ok(())
}

/// A project that follows a branch.
struct Follower {
    project: StoredProject,
    followed: StoredBranch,
}

impl Recipient for Follower {
    async fn load(api: &ApiState, id: Uuid) -> Result<Self> {
        let project = StoredProject::get(&mut *api.sql().await?, id).await?;
        let followed = project.branch.clone().ok_or(Error::NotFound)?;
        Ok(Self { project, followed })
    }

    fn secret(&self) -> &str {
        &self.followed.signing_key
    }

    async fn handle(self, api: &ApiState, event: &Event<'_>) -> Result<&'static str> {
        let StoredBranch { url, branch, .. } = &self.followed;
        let mut change = api.change().await?;

        let mut for_previews = None;
        for parent in self.project.preview_parents(change.sql()).await?.into_values() {
            audit::concerns_app(parent, false);
            for_previews = flynn_builds::update_previews(&mut change, parent, url, branch, event).await?;
        }

        let outcome = match Delivery::of(event, branch) {
            Delivery::Ignored(reason) => for_previews.unwrap_or(reason),
            Delivery::Push { author } => {
                let outcome = "The push waits to be applied.";
                let update = sqlx::query(
                    "UPDATE projects SET pushed_by = $2, push_count = push_count + 1, last_push = $3 WHERE id = $1",
                );
                update.bind(self.project.id).bind(author).bind(outcome).execute(change.sql()).await?;
                outcome
            }
        };
        change.commit().await?;

        api.wakeups.project_pushes.wake();
        api.wakeups.previews.wake();
        Ok(outcome)
    }
}
