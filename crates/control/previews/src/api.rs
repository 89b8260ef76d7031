//! The endpoints for previews. The app in the path is the parent.

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_core::{ApiState, apps, audit};
use flynn_endpoints::{Endpoints, Input};
use flynn_operations::without_details;
use flynn_store::access::OwnedApp;
use flynn_store::preview::Request;
use flynn_store::{self as store, Change, HasUuid as _, Result, forbidden, invalid};
use flynn_types::access::{Action, Role};
use flynn_types::controller::App;
use flynn_types::error::ApiError;
use flynn_types::preview::{
    self, NewPreview, Preview, PreviewApproval, PreviewData, PreviewSettings, PreviewState, Previews, StatusToken,
};
use sha2::{Digest as _, Sha256};

use crate::origin::Origin;
use crate::parent::Parent;
use crate::removal;
use crate::seeds::Seeds;
use crate::status::web_address;
use crate::table::{self, StoredPreview};

const CONFIGURE: Permission = Permission::App(Action::Deploy);
/// [`begin`] checks more.
const USE: Permission = Permission::App(Action::Read);
const MAX_NAME_LEN: usize = 20;
const NO_REPOSITORY: &str = "previews need a repository: `flynn repository connect URL` connects one to an app, and \
    `flynn project follow NAME URL` to the apps whose code is in a project's file";

type PreviewPath = Path<(String, String)>;

pub fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/apps/{app}/previews", Permission::App(Action::Read), "The previews of an app, with their settings", list)
        .post("/apps/{app}/previews", USE, "Create the preview of a branch, or build it again", create)
        .request::<NewPreview>()
        .put("/apps/{app}/previews/{preview}/approval", USE, "Approve a commit, or build it again", approve)
        .request::<PreviewApproval>()
        .delete("/apps/{app}/previews/{preview}", USE, "Delete a preview with its data", delete)
        .post("/apps/{app}/preview-seed", USE, "Refresh the seed for previews", refresh_seed)
        .put("/apps/{app}/preview-settings", CONFIGURE, "Turn previews on, or change their settings", turn_on)
        .request::<PreviewSettings>()
        .delete("/apps/{app}/preview-settings", CONFIGURE, "Turn previews off, and delete them", turn_off)
        .put("/apps/{app}/preview-token", CONFIGURE, "Set the token for the statuses of previews", set_token)
        .request::<StatusToken>()
}

fn describe(stored: StoredPreview, settings: &PreviewSettings) -> Preview {
    let expires_at = stored.expires_at(settings).into();
    let (state, detail) = match stored.progress.version == stored.version {
        _ if stored.is_closed => (PreviewState::Deleting, String::new()),
        true => (stored.progress.state, stored.progress.detail),
        false => (PreviewState::Waiting, String::new()),
    };
    let Request { number, title, commit, branch, is_fork, .. } = stored.request;
    let (url, status_error) = (stored.progress.url, stored.progress.status_error);
    Preview {
        name: stored.name,
        app: stored.app_name,
        number,
        title,
        branch,
        commit,
        is_fork,
        state,
        detail,
        url,
        status_error,
        expires_at,
    }
}

async fn list(State(api): State<ApiState>, caller: Caller, Authorized(app): Authorized) -> Result<Json<Previews>> {
    let mut all = Previews::default();
    let parent = Parent::load(&mut *api.sql().await?, app.uuid()?).await?;
    if let Some(parent) = &parent {
        all.seed = Seeds::of(&api, parent).await?.describe(parent);
        all.status_url.clone_from(&parent.origin.status_url);
        all.settings = Some(parent.settings.clone());
    }
    let settings = all.settings.clone().unwrap_or_default();
    let stored = table::previews(&mut *api.sql().await?, app.uuid()?).await?;
    all.previews = stored.into_iter().map(|stored| describe(stored, &settings)).collect();

    // The error of a copy or of the masking command may quote rows.
    if !parent.is_some_and(|parent| parent.apps().iter().all(|owned| caller.may(Action::Reveal, owned))) {
        let failed = all.previews.iter_mut().filter(|preview| preview.state == PreviewState::Failed);
        for error in failed.map(|preview| &mut preview.detail).chain([&mut all.seed.error]) {
            *error = without_details(error).to_owned();
        }
    }
    Ok(Json(all))
}

/// The team's developers work with the previews of a protected app too, because its admin has decided what those get.
async fn begin(api: &ApiState, caller: &Caller, app: &App) -> Result<(Change, Parent)> {
    let mut change = api.change().await?;
    let owned = store::access::get(change.sql(), app.uuid()?).await?;
    if caller.role_in_team(&owned.team) < Some(Role::Developer) {
        caller.require_on(change.sql(), Action::Deploy, &owned).await?;
        origin_to_change(&mut change, caller, &owned).await?;
    }

    let parent = Parent::load(change.sql(), owned.id).await?;
    let parent = parent.ok_or_else(|| invalid("", "the app has no previews: `flynn preview on` turns them on"))?;
    Ok((change, parent))
}

/// The previews of a project copy all of its apps, so the right to deploy one of them is not enough.
async fn origin_to_change(change: &mut Change, caller: &Caller, own: &OwnedApp) -> Result<Option<Origin>> {
    let origin = Origin::of(change.sql(), own.id).await?;
    if origin.iter().flat_map(|origin| origin.apps(own)).any(|owned| !caller.may(Action::Deploy, owned)) {
        return Err(forbidden("the previews of a project need the right to deploy all of its apps"));
    }
    Ok(origin)
}

async fn commit(api: &ApiState, change: Change) -> Result<()> {
    change.commit().await?;
    api.wakeups.previews.wake();
    Ok(())
}

async fn find(change: &mut Change, parent: &Parent, name: &str) -> Result<StoredPreview> {
    let all = table::previews(change.sql(), parent.owned.id).await?;
    let found =
        [name, &name_for(name)].iter().find_map(|name| all.iter().find(|preview| preview.name == *name)).cloned();
    Ok(found
        .ok_or_else(|| ApiError::object_not_found(format!("there is no preview {name}: `flynn preview` lists all")))?)
}

/// Returns a part of an app's name that no other branch and no pull request has.
fn name_for(branch: &str) -> String {
    let words: Vec<_> = branch.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    let slug = format!("{:.MAX_NAME_LEN$}", words.join("-").to_ascii_lowercase());
    if slug == branch && !slug.starts_with("pr-") && !slug.ends_with('-') {
        return slug;
    }

    let digest = hex::encode(Sha256::digest(branch));
    format!("{}-b{digest:.5}", slug.trim_end_matches('-')).trim_start_matches('-').to_owned()
}

async fn create(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    Input(NewPreview { branch }): Input<NewPreview>,
) -> Result<Json<Preview>> {
    let (mut change, parent) = begin(&api, &caller, &app).await?;
    flynn_builds::source::check_git(&parent.origin.url, &branch)?;
    if branch.is_empty() {
        return Err(invalid("branch", "must not be empty"));
    }
    audit::describe(format!("Ask for a preview of the branch {branch}"));

    let name = name_for(&branch);
    let request = Request { branch, author: caller.name.clone(), ..Request::default() };
    store::preview::put(change.sql(), parent.owned.id, &parent.origin.url, &name, &request, false, None).await?;
    let stored = find(&mut change, &parent, &name).await?;
    commit(&api, change).await?;
    Ok(Json(describe(stored, &parent.settings)))
}

async fn approve(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    Path((_, name)): PreviewPath,
    Input(approval): Input<PreviewApproval>,
) -> Result<()> {
    let (mut change, parent) = begin(&api, &caller, &app).await?;
    let preview = find(&mut change, &parent, &name).await?;
    if preview.request.number.is_none() {
        return Err(invalid("", "a branch needs no approval: `flynn preview create BRANCH` builds it again"));
    }

    // The author of a fork could make another commit with the same short id.
    let newest = &preview.request.commit;
    if approval.commit != *newest {
        return Err(ApiError::conflict(format!(
            "the newest commit of {name} is {newest}: read it, and give its whole id"
        ))
        .into());
    }

    audit::describe(format!("Approve the commit {newest} for the preview {name}"));
    preview.approve(change.sql()).await?;
    commit(&api, change).await
}

async fn delete(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    Path((_, name)): PreviewPath,
) -> Result<()> {
    let (mut change, parent) = begin(&api, &caller, &app).await?;
    let preview = find(&mut change, &parent, &name).await?;
    if let Some(kept) = removal::apps_of(change.sql(), &preview).await?.iter().find(|owned| owned.is_protected) {
        return Err(invalid("", format!("{} is protected, so it stays as an ordinary app", kept.app.name)));
    }
    if !preview.close(change.sql()).await? {
        return Err(ApiError::conflict(format!("{name} has just got a new commit: delete it again")).into());
    }
    audit::describe(format!("Delete the preview {name}"));
    commit(&api, change).await
}

async fn refresh_seed(State(api): State<ApiState>, caller: Caller, Authorized(app): Authorized) -> Result<()> {
    let (mut change, parent) = begin(&api, &caller, &app).await?;
    if parent.settings.data == PreviewData::Empty {
        return Err(invalid(
            "",
            "previews start with empty databases: `flynn preview on mask=COMMAND` gives them a seed",
        ));
    }
    table::mark_seeds_stale(change.sql(), parent.owned.id).await?;
    commit(&api, change).await
}

async fn turn_on(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    Input(settings): Input<PreviewSettings>,
) -> Result<()> {
    if app.is_system() || app.meta.contains_key(preview::PARENT) {
        return Err(invalid("", "neither a system app nor a preview can have previews"));
    }

    let mut change = api.change().await?;
    let owned = lock_app(&mut change, &app).await?;
    let origin = origin_to_change(&mut change, &caller, &owned).await?.ok_or_else(|| invalid("", NO_REPOSITORY))?;
    if let Some((project, _)) = &origin.project {
        let parents = project.preview_parents(change.sql()).await?;
        if let Some(other) = parents.values().find(|other| other.id != owned.id) {
            return Err(invalid(
                "",
                format!("{} has the previews of the project {}: use that app", other.app.name, project.name),
            ));
        }
    }
    audit::describe(format!("Turn previews on, with {} data", settings.data));

    save_settings(&api, change, &caller, &owned, Some(origin), Some(&settings)).await
}

async fn turn_off(State(api): State<ApiState>, caller: Caller, Authorized(app): Authorized) -> Result<()> {
    let mut change = api.change().await?;
    let owned = lock_app(&mut change, &app).await?;
    let origin = origin_to_change(&mut change, &caller, &owned).await?;
    save_settings(&api, change, &caller, &owned, origin, None).await
}

async fn lock_app(change: &mut Change, app: &App) -> Result<OwnedApp> {
    let app = store::app::lock(change.sql(), &app.id).await?;
    let owned = store::access::get(change.sql(), app.uuid()?).await?;
    Ok(OwnedApp { app, ..owned })
}

/// `owned` must come from [`lock_app`], so that no other change of the app is lost.
async fn save_settings(
    api: &ApiState,
    mut change: Change,
    caller: &Caller,
    owned: &OwnedApp,
    origin: Option<Origin>,
    settings: Option<&PreviewSettings>,
) -> Result<()> {
    let mut new = owned.app.clone();
    PreviewSettings::write(settings, &mut new.meta);
    apps::check_preview_rights(change.sql(), caller, &owned.app, &new).await?;
    apps::save(api, &mut change, &owned.app, &new).await?;

    if let Some(origin) = origin.filter(|origin| origin.apps(owned).iter().all(|app| caller.may(Action::Manage, app))) {
        origin.approve(change.sql(), settings).await?;
    }
    commit(api, change).await
}

async fn set_token(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    Input(new): Input<StatusToken>,
) -> Result<()> {
    let mut change = api.change().await?;
    let owned = store::access::get(change.sql(), app.uuid()?).await?;
    let origin = origin_to_change(&mut change, &caller, &owned).await?.ok_or_else(|| invalid("", NO_REPOSITORY))?;
    let token = new.token.trim();
    if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(invalid("token", "must be one word of ASCII characters"));
    }

    let url = match web_address(if new.url.is_empty() { &origin.url } else { &new.url }) {
        _ if token.is_empty() => String::new(),
        Some(url) => url.to_string(),
        None => {
            return Err(invalid("url", "must be the repository's web address, such as https://example.com/me/shop"));
        }
    };
    origin.set_status_token(change.sql(), &url, token).await?;
    commit(&api, change).await
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_branch_gets_a_valid_name_of_its_own() {
        let long = "a-".repeat(60);
        let branches = ["fix-cart", "fix/cart", "Fix_Cart", "日本", "中国", "pr-1", &long[..20], &long];
        let names: BTreeSet<_> = branches.map(name_for).into();

        assert_eq!(names.len(), branches.len());
        assert!(names.contains("fix-cart") && !names.contains("pr-1"));
        for name in names {
            assert!(
                flynn_types::controller::check_app_name(&format!("shop-{name}")).is_ok() && name.len() < 28,
                "{name}"
            );
        }
    }
}
