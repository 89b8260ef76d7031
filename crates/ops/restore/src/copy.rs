//! Turns a saved app into a copy that shares no database, service or domain with the original.

use std::collections::BTreeMap;

use flynn_types::controller::{App, Resource, app_meta, check_app_name};
use flynn_types::engine::{InstanceName, TenantId};
use uuid::Uuid;

use crate::UNFINISHED;
use crate::error::{Result, ResultExt as _, failure};
use crate::saved::{SavedApp, SavedCluster};

/// Each pair is a text in the original's variables, and what the copy has instead.
type Replacements = Vec<(String, String)>;

pub(crate) fn rename(backup: &mut SavedCluster, name: &str, domain: &str, current: &[App]) -> Result<()> {
    check_app_name(name).with_context(|| format!("name the copy {name:?}"))?;
    if current.iter().any(|app| app.name == name && !app.meta.contains_key(UNFINISHED)) {
        return Err(failure(format!("the app {name} exists: choose another name for the copy")));
    }
    let [saved] = &mut backup.apps[..] else { return Err(failure("only a single app can get a new name")) };
    backup.is_copy = true;

    let prefix = format!("{}-", saved.app.service_prefix());
    let rename_service = |service: &mut String| {
        if !service.is_empty() {
            *service = format!("{name}-{}", service.strip_prefix(&prefix).unwrap_or(service));
        }
    };
    let replacements = copy_resources(saved);
    for release in &mut saved.releases {
        replace_in(&mut release.env, &replacements);
        for process in release.processes.values_mut() {
            replace_in(&mut process.env, &replacements);
            rename_service(&mut process.service);
            process
                .ports
                .iter_mut()
                .filter_map(|port| port.service.as_mut())
                .for_each(|it| rename_service(&mut it.name));
        }
    }

    // The routes of its own name come along, because they may ask for a password.
    let own_domain = format!("{}.{}", saved.app.name, backup.domain);
    saved.routes.retain(|route| route.domain == own_domain);
    for route in &mut saved.routes {
        rename_service(&mut route.service);
        route.domain = format!("{name}.{domain}");
        route.certificate = None;
        route.managed_certificate_domain.clear();
    }

    saved.schedules.clear();
    saved.app.meta.remove(app_meta::SERVICE_PREFIX);
    name.clone_into(&mut saved.app.name);
    Ok(())
}

fn copy_resources(saved: &mut SavedApp) -> Replacements {
    let mut all = Vec::new();
    for (provider, resource) in &mut saved.resources {
        if provider != "postgres" && TenantId::parse(&resource.external_id).is_none() {
            continue;
        }
        let (original, replacements) = (resource.clone(), new_names(resource));
        resource.id = Uuid::new_v4().to_string();
        resource.external_id = replaced(&resource.external_id, &replacements);
        replace_in(&mut resource.env, &replacements);
        all.extend(replacements);

        for attachment in saved.attachments.iter_mut().filter(|it| it.resource.id == original.id) {
            attachment.resource = resource.clone();
        }
        saved.originals.insert(resource.id.clone(), original);
    }
    all
}

fn new_names(resource: &Resource) -> Replacements {
    let variable = |name: &str| resource.env.get(name).cloned();
    let id = TenantId::parse(&resource.external_id);
    let secrets = match id.clone() {
        Some(id) => [Some(id.user), Some(id.database), variable(id.instance.engine.password_variable)],
        None => ["PGUSER", "PGDATABASE", "PGPASSWORD"].map(variable),
    };

    let mut replacements: Replacements =
        secrets.into_iter().flatten().map(|old| (old, Uuid::new_v4().simple().to_string())).collect();
    if let Some(old) = id.map(|id| id.instance).filter(|name| name.dedicated.is_some()) {
        let new = InstanceName { dedicated: Some(Uuid::new_v4().as_fields().0), ..old };
        replacements.push((old.to_string(), new.to_string()));
    }
    replacements
}

fn replaced(text: &str, replacements: &Replacements) -> String {
    replacements.iter().fold(text.to_owned(), |text, (old, new)| text.replace(old, new))
}

fn replace_in(env: &mut BTreeMap<String, String>, replacements: &Replacements) {
    env.values_mut().for_each(|value| *value = replaced(value, replacements));
}
