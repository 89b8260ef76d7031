//! Finds the refusals that need the cluster or the controller's rules, so that an apply does not fail at its end.

use std::collections::BTreeSet;

use flynn_core::app_data::attachments;
use flynn_core::auth::Caller;
use flynn_core::schedule_times::Times;
use flynn_core::{ApiState, apps, domain, releases};
use flynn_project_file::{AppSpec, Domain, Reading};
use flynn_project_plan::attachment_name;
use flynn_project_types::Question;
use flynn_store::{self as store, Error, Result, invalid};
use flynn_types::access::Action;
use flynn_types::preview::PreviewSettings;
use sqlx::PgConnection;

use crate::live;
use crate::table::{Member, StoredProject};

pub(super) async fn all(
    api: &ApiState,
    sql: &mut PgConnection,
    caller: &Caller,
    project: &mut StoredProject,
    reading: &mut Reading,
    approved: &BTreeSet<String>,
) -> Result<()> {
    let mut apps = std::mem::take(&mut reading.description.apps);
    let mut results = Vec::new();
    for (service, app) in &mut apps {
        results.push((service.clone(), check_settings(app)));
        if !project.members.contains_key(service) {
            let joined = join(sql, caller, project, service, &app.app, approved, &mut reading.questions).await;
            results.push((service.clone(), joined));
        }
        if let Some(Member { owned, .. }) = project.members.get(service) {
            let mut changed = owned.app.clone();
            PreviewSettings::write(app.previews.as_ref(), &mut changed.meta);
            results.push((service.clone(), apps::check_preview_rights(sql, caller, &owned.app, &changed).await));
        }
    }

    // The file cannot know that previews were turned on by hand for another app.
    if let Some((service, _)) = apps.iter().find(|(_, app)| app.has_source() && app.previews.is_some()) {
        for (other, owned) in project.preview_parents(sql).await? {
            if other != service && project.applied.description.apps[other].previews.is_none() {
                let text =
                    format!("{other} has the project's previews: type `flynn -a {} preview off` first", owned.app.name);
                results.push((service.clone(), Err(invalid("", text))));
            }
        }
    }

    let mut addresses = BTreeSet::new();
    for (service, app) in apps.iter().filter(|(_, app)| app.public) {
        let mut own: BTreeSet<_> =
            app.domains.iter().map(|domain| (domain.host.clone(), domain.path.clone())).collect();
        own.insert((format!("{}.{}", app.app, api.config.default_route_domain), String::new()));
        for (host, path) in own {
            if !addresses.insert((host.clone(), path.clone())) {
                results.push((service.clone(), Err(invalid("", format!("{host}{path} is in the file twice")))));
            }
        }
    }
    for (service, app) in &apps {
        for domain in &app.domains {
            results.push((service.clone(), check_domain(sql, project, domain, &addresses).await));
        }
    }

    reading.description.apps = apps;
    for (service, result) in results {
        match result {
            Err(Error::Api(error)) if !error.retry => reading.refusals.push(reading.about(&service, &error.message)),
            other => other?,
        }
    }
    Ok(())
}

/// Also brings the domains into the form in which routes have them.
fn check_settings(app: &mut AppSpec) -> Result<()> {
    for Domain { host, path, .. } in &mut app.domains {
        *host = domain::canonical(host).map_err(|_| invalid("", format!("{host:?} is not a domain")))?;
        *path = format!("/{}", path.trim_matches('/')).trim_end_matches('/').to_owned();
    }
    releases::check_variable_lengths(&app.env)?;
    for schedule in &app.schedules {
        Times::of(&live::new_schedule(schedule))?;
    }
    for database in &app.databases {
        attachments::check_name(&attachment_name(database), &[])?;
    }
    match app.build.as_ref().filter(|build| !build.git.is_empty()) {
        Some(build) => flynn_builds::source::check_git(&build.git, &build.reference),
        None => Ok(()),
    }
}

/// Checks the name of a new member. An app that has this name already joins with its data, if a person approves that.
async fn join(
    sql: &mut PgConnection,
    caller: &Caller,
    project: &mut StoredProject,
    service: &str,
    name: &str,
    approved: &BTreeSet<String>,
    questions: &mut Vec<Question>,
) -> Result<()> {
    let taken =
        invalid("", format!("the name of its app, {name}, is taken: choose another one for it or for the project"));
    let owned = match store::access::find(sql, name).await {
        _ if apps::is_reserved(name) => return Err(taken),
        Err(Error::NotFound) => return Ok(()),
        found => found?,
    };
    let is_own = owned.team == project.team && !owned.app.is_system() && caller.may(Action::Deploy, &owned);
    if !is_own || store::project::name_of(sql, owned.id).await?.is_some() {
        return Err(taken);
    }

    let id = format!("app/{name}");
    if !approved.contains(&id) {
        let refusal = invalid("", format!("the app {name} exists already: `--approve {id}` takes it into the project"));
        questions.push(Question { id, text: format!("Take the existing app {name} into the project, with its data?") });
        return Err(refusal);
    }
    caller.require_on(sql, Action::Deploy, &owned).await?;
    project.members.insert(service.to_owned(), Member { owned, short_names: BTreeSet::new() });
    Ok(())
}

async fn check_domain(
    sql: &mut PgConnection,
    project: &StoredProject,
    domain: &Domain,
    all: &BTreeSet<(String, String)>,
) -> Result<()> {
    let Domain { host, path, .. } = domain;
    let has_root =
        all.contains(&(host.clone(), String::new())) || store::route::has_http(sql, host, 0, "/", None).await?;
    if !has_root {
        return Err(invalid("", format!("the route for {host}{path} needs one for {host} itself")));
    }

    if store::route::has_http(sql, host, 0, &format!("{path}/"), None).await? {
        let owners = store::access::of_domain(sql, host).await?;
        if !owners.iter().any(|owner| project.members.values().any(|member| member.owned.id == owner.id)) {
            return Err(invalid("", format!("another app has the address {host}{path}")));
        }
    }
    Ok(())
}
