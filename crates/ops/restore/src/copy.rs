//! Renames a saved app and its services. A copy gets names that share no service or domain with the original.

use flynn_types::controller::{Release, app_meta, check_app_name};
use flynn_types::project::BORROWED_VOLUMES;

use crate::copy_access::Original;
use crate::error::{Result, ResultExt as _, failure};
use crate::routes::model_domain;
use crate::saved::SavedCluster;

/// The plan gives a copy databases of its own.
pub(crate) fn rename(backup: &mut SavedCluster, name: &str, domain: &str, original: Option<&Original>) -> Result<()> {
    check_app_name(name).with_context(|| format!("name the copy {name:?}"))?;
    let [saved] = &mut backup.apps[..] else { return Err(failure("only a single app can get a new name")) };
    backup.is_copy = true;
    if saved.releases.iter().any(|it| it.id == saved.app.release_id && it.meta.contains_key(BORROWED_VOLUMES)) {
        return Err(failure(format!(
            "{} uses the volumes of another app of its project, which a copy cannot",
            saved.app.name
        )));
    }

    let prefix = format!("{}-", saved.app.service_prefix());
    let rename_service = |service: &mut String| {
        if !service.is_empty() {
            *service = format!("{name}-{}", service.strip_prefix(&prefix).unwrap_or(service));
        }
    };
    saved.releases.iter_mut().flat_map(services).for_each(rename_service);

    // The routes of one domain come along, because they may ask for a password. Without one, the copy stays private.
    let model = model_domain(&saved.routes, &saved.route_policies, &format!("{}.{}", saved.app.name, backup.domain));
    saved.has_only_saved_routes = model.is_none();
    saved.routes.retain(|route| Some(&route.domain) == model.as_ref());
    if let (Some(original), Some(model)) = (original, &model) {
        original.restrict(saved, model, domain);
    }
    for route in &mut saved.routes {
        rename_service(&mut route.service);
        route.domain = format!("{name}.{domain}");
        route.certificate = None;
        route.managed_certificate_domain.clear();
    }

    // In the project, the copy would write to the original's databases and volumes.
    saved.project = None;
    saved.schedules.clear();
    saved.app.meta.remove(app_meta::SERVICE_PREFIX);
    name.clone_into(&mut saved.app.name);
    Ok(())
}

/// Returns the names of the services that a release declares.
pub(crate) fn services(release: &mut Release) -> impl Iterator<Item = &mut String> {
    release.processes.values_mut().flat_map(|process| {
        let of_ports = process.ports.iter_mut().filter_map(|port| port.service.as_mut()).map(|it| &mut it.name);
        std::iter::once(&mut process.service).chain(of_ports)
    })
}
