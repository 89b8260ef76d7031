//! Creates, changes and renames apps. The module `deleted` deletes them.

mod names;
mod scaling;

use std::collections::{BTreeMap, BTreeSet};

use flynn_store as store;
use flynn_store::{Change, Error, HasUuid, NewEvent, Op, Result, forbidden, invalid};
use flynn_types::access::{Action, DEFAULT_TEAM, Role};
use flynn_types::controller::{
    App, DEFAULT_DEPLOY_TIMEOUT, EventType, InvalidAppName, MAX_DRAIN_TIMEOUT_SECS, Strategy, app_meta, check_app_name,
};
use flynn_types::error::{ApiError, ErrorCode};
use flynn_types::preview::{self, PreviewSettings};
use flynn_types::scaling::ScalingSettings;
use flynn_types::team::TeamLimit;
use tracing::warn;

use crate::audit;
use crate::auth::Caller;
use crate::domain::MAX_LABEL_LEN;
use crate::limits::LimitCheck;
use crate::platform_guard::PlatformGuard;
use crate::routes::{self, dashboard};
use crate::state::ApiState;
use crate::validation::{STRATEGIES, one_of};
use crate::volumes::{LARGE_SIZE_META, parse_large_size};

/// A generated name may be taken, because restored clusters have names from other word lists.
const MAX_NAME_ATTEMPTS: u32 = 50;

/// Creates an app with its default route. An empty name is generated, and an empty `team` is chosen for the caller.
pub async fn create(api: &ApiState, caller: &Caller, app: App, team: String) -> Result<App> {
    let (change, created) = begin_creation(api, caller, app, team).await?;
    change.commit().await?;

    // The app exists by now, so a missing route must not fail the request.
    if routes::default_domain(api, &created).is_some()
        && let Err(err) = routes::create_default(api, &created).await
    {
        warn!(%err, app = created.name, "cannot create the app's default route: add it with flynn route add");
    }
    Ok(created)
}

/// Returns the transaction that creates an app without a route, and that app.
pub async fn begin_creation(api: &ApiState, caller: &Caller, mut app: App, team: String) -> Result<(Change, App)> {
    if !app.name.is_empty() {
        check_app_name(&app.name).map_err(|err: InvalidAppName| invalid("name", err.to_string()))?;
    }
    check_timeout(app.deploy_timeout)?;
    fill_defaults(&mut app);
    audit::describe("Create the app".to_owned());

    let mut change = api.change().await?;
    let team = team_for_new_app(change.sql(), caller, team).await?;
    if !caller.is_admin() {
        check_system_flags(&BTreeMap::new(), &app.meta)?;
        check_name_is_not_reserved(&app.name)?;
        app.meta.remove(app_meta::SERVICE_PREFIX);
    }

    if app.name.is_empty() {
        app.name = generate_name(api, &mut change).await?;
    }
    dashboard::give_way(api, &mut change, caller, &app).await?;
    check_default_domain(api, &mut change, &app).await?;
    if are_services_taken(change.sql(), caller, &app, &team).await? {
        // The prefix must stay a valid label in DNS, also with the name of a process type after it.
        app.meta.insert(app_meta::SERVICE_PREFIX.to_owned(), format!("{:.50}-{:.6}", app.name, app.id));
    }

    set_cluster_access(None, &mut app)?;
    let limits = LimitCheck::begin(change.sql(), caller, &team, &[TeamLimit::Apps]).await?;
    let created = store::app::insert(change.sql(), &app).await.map_err(|err| explain_insert_error(err, &app))?;
    store::access::update(change.sql(), created.uuid()?, &team, false).await?;
    limits.finish(change.sql()).await?;
    caller.require(change.sql(), Action::Read, &created.id).await?;
    change.emit(event(&created).op(Op::Create));
    Ok((change, created))
}

/// Whether a renamed app, or an app of another team, has the services of a new app's name.
async fn are_services_taken(sql: &mut sqlx::PgConnection, caller: &Caller, app: &App, team: &str) -> Result<bool> {
    let web_service = format!("{}-web", app.service_prefix());
    for owner in store::access::of_service(sql, &web_service).await? {
        // A system app has no team.
        let is_of_other_team = !owner.team.is_empty() && owner.team != team;
        if is_of_other_team || !caller.may(Action::Deploy, &owner) {
            return Ok(true);
        }
    }
    store::app::is_service_prefix_taken(sql, app.service_prefix()).await
}

fn explain_insert_error(err: Error, app: &App) -> Error {
    if err.is_constraint("apps_name_idx") {
        already_exists(format!("application \"{}\" already exists", app.name))
    } else if err.is_constraint("apps_pkey") {
        already_exists(format!("an application with the id {} exists or existed", app.id))
    } else if matches!(err, Error::NotFound) {
        invalid("id", "must be a UUID")
    } else {
        err
    }
}

/// Without a name, takes the caller's only team, or the default team. Earlier clients never send one.
pub async fn team_for_new_app(sql: &mut sqlx::PgConnection, caller: &Caller, mut team: String) -> Result<String> {
    if team.is_empty() {
        let mut own = store::team::names(sql).await?;
        let best_role = own.iter().filter_map(|name| caller.role_in_team(name)).max();
        if best_role.is_none() {
            own.iter().try_for_each(|name| caller.check_login_rule(name))?;
        }
        let best_role = best_role.ok_or_else(|| {
            forbidden(
                "creating an app needs the role developer in a team, which its admins can grant, and no limited token",
            )
        })?;
        own.retain(|name| caller.role_in_team(name) >= Some(best_role.min(Role::Developer)));
        team = match &own[..] {
            [only] => only.clone(),
            _ if own.iter().any(|name| name == DEFAULT_TEAM) => DEFAULT_TEAM.to_owned(),
            _ => return Err(invalid("", format!("choose the app's team with --team: {}", own.join(", ")))),
        };
    }
    caller.require_in_team(sql, Role::Developer, &team).await.map_err(|err| err.naming("team", &team))?;
    Ok(team)
}

fn check_system_flags(old: &BTreeMap<String, String>, new: &BTreeMap<String, String>) -> Result<()> {
    if [app_meta::SYSTEM, app_meta::CRITICAL, app_meta::CLUSTER_ACCESS].iter().any(|key| old.get(*key) != new.get(*key))
    {
        return Err(forbidden("changing the system app flags requires a cluster key"));
    }
    Ok(())
}

/// Keeps a system app from controlling the cluster unless an administrator says so. One of an earlier release keeps doing so.
fn set_cluster_access(old: Option<&App>, app: &mut App) -> Result<()> {
    let key = app_meta::CLUSTER_ACCESS;
    if app.meta.get(key).is_some_and(|value| value.parse::<bool>().is_err()) {
        return Err(invalid("", format!("{key} must be true or false")));
    }
    if !app.is_system() {
        return Ok(());
    }

    // The catalogue has the rights of the platform's own apps.
    if is_reserved(&app.name) {
        app.meta.remove(key);
    } else if !old.is_some_and(|old| old.is_system() && !old.meta.contains_key(key)) {
        app.meta.entry(key.to_owned()).or_insert_with(|| false.to_string());
    }
    Ok(())
}

/// Clients and components find the platform's apps by name, also those that a cluster lacks.
pub fn is_reserved(name: &str) -> bool {
    flynn_catalogue::Catalogue::own().component(name).is_some()
        || flynn_types::engine::InstanceName::parse(name).is_some()
}

pub(crate) fn check_name_is_not_reserved(name: &str) -> Result<()> {
    if is_reserved(name) {
        return Err(invalid("name", format!("{name} belongs to the platform: choose another")));
    }
    Ok(())
}

/// Fails if the app's default domain would be invalid or belongs to another app.
async fn check_default_domain(api: &ApiState, change: &mut Change, app: &App) -> Result<()> {
    let Some(domain) = routes::default_domain(api, app) else { return Ok(()) };
    if app.name.len() > MAX_LABEL_LEN {
        let text = format!("must have at most {MAX_LABEL_LEN} characters: it is a part of the address {domain}");
        return Err(invalid("name", text));
    }
    // A duplicate app name gets its own error from the insert.
    let is_taken = store::route::has_http(change.sql(), &domain, 0, "/", None).await?;
    if is_taken && !store::app::is_name_taken(change.sql(), &app.name).await? {
        return Err(already_exists(format!(
            "name {:?} cannot be used: {domain} is the address of another app",
            app.name
        )));
    }
    Ok(())
}

fn already_exists(message: String) -> Error {
    ApiError::new(ErrorCode::ObjectExists, message).into()
}

pub(crate) fn event(app: &App) -> NewEvent {
    NewEvent::new(EventType::App, &app.id, app).app_str(&app.id)
}

fn fill_defaults(app: &mut App) {
    if app.id.is_empty() {
        app.id = uuid::Uuid::new_v4().to_string();
    }
    if app.strategy.is_empty() {
        app.strategy = Strategy::OneByOne.as_str().to_owned();
    }
    if app.deploy_timeout == 0 {
        app.deploy_timeout = DEFAULT_DEPLOY_TIMEOUT;
    }
    app.meta.entry(app_meta::MAX_INACTIVE_RELEASES.to_owned()).or_insert_with(|| "10".to_owned());
}

fn check_timeout(seconds: i32) -> Result<()> {
    if seconds < 0 { Err(invalid("deploy_timeout", "must be a number of seconds, not below 0")) } else { Ok(()) }
}

/// Checks the keys of an app's metadata that are settings of the platform.
fn check_settings(old: &BTreeMap<String, String>, meta: &BTreeMap<String, String>) -> Result<()> {
    if meta.get(app_meta::MIN_UPTIME).is_some_and(|seconds| seconds.parse::<u16>().is_err()) {
        return Err(invalid("", format!("{} must be a number of seconds, such as 5", app_meta::MIN_UPTIME)));
    }
    if let Some(text) = meta.get(app_meta::DRAIN_TIMEOUT)
        && !text.parse::<u16>().is_ok_and(|seconds| seconds <= MAX_DRAIN_TIMEOUT_SECS)
    {
        let key = app_meta::DRAIN_TIMEOUT;
        return Err(invalid("", format!("{key} must be a number of seconds from 0 to {MAX_DRAIN_TIMEOUT_SECS}")));
    }
    for key in [app_meta::RELEASE_VOLUME, app_meta::CRON_VOLUME] {
        if meta.get(key).is_some_and(|job| crate::volumes::parse_owner(job).is_none()) {
            return Err(invalid("", format!("{key} must be the name of a job, such as web.1")));
        }
    }

    // Earlier releases have accepted any text, which must block neither other changes nor the restore of their backups.
    let new_size = meta.get(LARGE_SIZE_META).filter(|text| old.get(LARGE_SIZE_META) != Some(text));
    if new_size.is_some_and(|text| parse_large_size(text).is_none()) && !old.contains_key(app_meta::UNFINISHED_RESTORE)
    {
        return Err(invalid("", format!("{LARGE_SIZE_META} must be a size, such as 100MB, or none")));
    }
    Ok(())
}

async fn generate_name(api: &ApiState, change: &mut Change) -> Result<String> {
    for _ in 0..MAX_NAME_ATTEMPTS {
        let number = store::app::next_name_id(change.sql()).await?;
        let name = names::name(&api.config.name_seed, number);
        if !store::app::is_name_taken(change.sql(), &name).await? {
            return Ok(name);
        }
    }
    Err(invalid("name", "must be given: no name that could be made up is free"))
}

/// The settings to change; `None` keeps the current value.
#[derive(Default)]
pub struct AppUpdate {
    pub strategy: Option<String>,
    pub meta: Option<BTreeMap<String, String>>,
    pub deploy_timeout: Option<i32>,
}

pub async fn update(
    api: &ApiState,
    caller: &Caller,
    guard: PlatformGuard,
    app: &App,
    changes: AppUpdate,
) -> Result<App> {
    let mut change = api.change().await?;
    let old = store::app::lock(change.sql(), &app.id).await?;
    let mut app = old.clone();

    if let Some(strategy) = changes.strategy {
        one_of("strategy", &strategy, &STRATEGIES)?;
        app.strategy = strategy;
    }

    if let Some(meta) = changes.meta {
        if !caller.is_admin() {
            check_system_flags(&app.meta, &meta)?;
        }
        guard.check_meta(change.sql(), &app, &meta).await?;
        check_settings(&old.meta, &meta)?;

        // With a prefix of its choice, an app could take the services of another.
        let prefix = app.meta.remove_entry(app_meta::SERVICE_PREFIX);
        app.meta = meta;
        app.meta.remove(app_meta::SERVICE_PREFIX);
        app.meta.extend(prefix);
        set_cluster_access(Some(&old), &mut app)?;
        check_preview_rights(change.sql(), caller, &old, &app).await?;
    }

    if let Some(seconds) = changes.deploy_timeout {
        check_timeout(seconds)?;
        app.deploy_timeout = seconds;
    }

    audit::describe(describe_update(&old, &app));
    let app = save(api, &mut change, &old, &app).await?;
    change.commit().await?;
    Ok(app)
}

/// Previews take data and variables out of their parent and its project, so a token that may only deploy must not ask for that.
pub async fn check_preview_rights(sql: &mut sqlx::PgConnection, caller: &Caller, old: &App, new: &App) -> Result<()> {
    let settings = PreviewSettings::of(&new.meta);
    if settings.is_some() && settings != PreviewSettings::of(&old.meta) {
        let mut ids = vec![old.uuid()?];
        ids.extend(store::project::other_members(sql, old.uuid()?).await?);
        for owned in store::access::get_all(sql, &ids).await? {
            if !caller.may(Action::Read, &owned) {
                return Err(forbidden("the settings for previews need the role developer for all apps of the project"));
            }
            caller.require_on(sql, Action::Run, &owned).await?;
            caller.require_on(sql, Action::Reveal, &owned).await?;
        }
    }
    Ok(())
}

/// Replaces the settings for sleep and autoscaling. The caller holds the app's lock.
pub async fn set_scaling(api: &ApiState, change: &mut Change, old: &App, settings: &ScalingSettings) -> Result<App> {
    let mut app = old.clone();
    settings.write(&mut app.meta);
    save(api, change, old, &app).await
}

/// Stores the changed settings of an app. The caller holds the app's lock.
pub async fn save(api: &ApiState, change: &mut Change, old: &App, new: &App) -> Result<App> {
    if let Some(json) = new.meta.get(preview::SETTINGS).filter(|json| old.meta.get(preview::SETTINGS) != Some(json)) {
        PreviewSettings::parse(json).map_err(|reason| invalid("", reason))?;
    }
    scaling::check_and_announce(api, change, old, new).await?;
    let app = store::app::update(change.sql(), new).await?;
    change.emit(event(&app).op(Op::Update));
    Ok(app)
}

fn describe_update(old: &App, new: &App) -> String {
    let keys: BTreeSet<_> = old.meta.keys().chain(new.meta.keys()).collect();
    let mut changed: Vec<_> =
        keys.into_iter().filter(|key| old.meta.get(*key) != new.meta.get(*key)).map(String::as_str).collect();
    changed.extend((old.strategy != new.strategy).then_some("the strategy"));
    changed.extend((old.deploy_timeout != new.deploy_timeout).then_some("the deploy timeout"));

    if changed.is_empty() {
        "Save the app's settings unchanged".to_owned()
    } else {
        format!("Change {}", changed.join(", "))
    }
}

/// Everything else refers to the app by its id, and its services keep their names.
pub async fn rename(api: &ApiState, caller: &Caller, app: &App, name: String) -> Result<App> {
    if !caller.is_admin() {
        check_name_is_not_reserved(&name)?;
    }
    check_app_name(&name).map_err(|err| invalid("name", err.to_string()))?;
    let mut change = api.change().await?;
    let old = store::app::lock(change.sql(), &app.id).await?;
    if old.is_system() {
        return Err(invalid("", format!("the platform knows the system app {} by its name", old.name)));
    }
    if store::app::is_name_taken(change.sql(), &name).await? {
        return Err(already_exists(format!("application \"{name}\" already exists")));
    }

    audit::describe(format!("Rename the app to {name}"));
    let mut app = App { name, ..old.clone() };
    app.meta.insert(app_meta::SERVICE_PREFIX.to_owned(), old.service_prefix().to_owned());
    store::app::record_former_name(change.sql(), &old).await?;
    let app = store::app::update(change.sql(), &app).await?;
    let limits = LimitCheck::of_app(change.sql(), caller, &app, &[TeamLimit::Routes]).await?;
    routes::add_default(api, &mut change, &app, routes::default_domain(api, &old)).await.map_err(|err| match err {
        Error::Api(err) if err.code == ErrorCode::Conflict => {
            // The other app may be of a team that the caller must not see.
            let domain = routes::default_domain(api, &app).unwrap_or_default();
            already_exists(format!(
                "another app has the address for the name {}: remove that route first, with `flynn -a OTHER_APP route remove \
                 {domain}`. A renamed app keeps the route of its former name",
                app.name
            ))
        }
        err => err,
    })?;
    limits.finish(change.sql()).await?;
    change.emit(event(&app).op(Op::Update));
    change.commit().await?;

    api.wakeups.services.wake();
    Ok(app)
}
