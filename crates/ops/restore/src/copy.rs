//! Renames a saved app and its services. A copy gets names that share no service or domain with the original, and a replaced
//! app keeps the names that its services have in this cluster.

use std::collections::BTreeMap;

use flynn_types::controller::{App, Release, app_meta, check_app_name};
use flynn_types::project::BORROWED_VOLUMES;
use flynn_types::router::{Route, RouteKind, RoutePolicy};

use crate::copy_access::Original;
use crate::error::{Result, ResultExt as _, failure};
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

/// Returns the domain whose routes a copy gets: the app's own name, or else a domain with a password, or else any.
///
/// A domain that redirects would lead the visitors of the copy to the original.
pub(crate) fn model_domain(
    routes: &[Route],
    policies: &BTreeMap<String, RoutePolicy>,
    own_domain: &str,
) -> Option<String> {
    let policy = |route: &Route| policies.get(&route.id).cloned().unwrap_or_default();
    let is_private = |domain: &str| {
        let mut policies = routes.iter().filter(|route| route.domain == domain).map(policy);
        policies.any(|policy| policy.is_private())
    };

    let roots = routes.iter().filter(|route| route.kind == RouteKind::Http && route.path == "/" && route.port == 0);
    let serving = roots.filter(|route| policy(route).redirect_to.is_empty());
    serving
        .max_by_key(|route| (route.domain == own_domain, is_private(&route.domain)))
        .map(|route| route.domain.clone())
}

/// Returns the names of the services that a release declares.
pub(crate) fn services(release: &mut Release) -> impl Iterator<Item = &mut String> {
    release.processes.values_mut().flat_map(|process| {
        let of_ports = process.ports.iter_mut().filter_map(|port| port.service.as_mut()).map(|it| &mut it.name);
        std::iter::once(&mut process.service).chain(of_ports)
    })
}

/// The controller gives an app another prefix if a different app has the services of its name.
pub(crate) fn adopt_prefix(service: &mut String, saved: &App, app: &App) {
    if let Some(rest) = service.strip_prefix(saved.service_prefix()).filter(|rest| rest.starts_with('-')) {
        *service = format!("{}{rest}", app.service_prefix());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::saved::SavedApp;

    #[test]
    fn a_copy_neither_redirects_to_the_original_nor_lacks_its_password() {
        let mut saved = SavedApp::default();
        let mut add = |domain: &str, policy| {
            saved.routes.push(Route { id: domain.into(), domain: domain.into(), path: "/".into(), ..Route::default() });
            saved.route_policies.insert(domain.to_owned(), serde_json::from_value(policy).unwrap());
            model_domain(&saved.routes, &saved.route_policies, "shop.cluster.test")
        };

        assert_eq!(add("shop.cluster.test", json!({ "redirect_to": "admin.test" })), None);
        assert_eq!(add("admin.test", json!({ "users": ["ann:salt:hash"] })).unwrap(), "admin.test");
        assert_eq!(add("open.test", json!({})).unwrap(), "admin.test");
    }
}
