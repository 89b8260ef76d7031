//! Keeps out of a copy those visitors whom the original keeps out today.
//!
//! A copy has the original's data. With the saved policies alone, it would be public although the original has got a
//! password since, and it would accept passwords that were revoked.

use flynn_controller_client::Client;
use flynn_types::controller::App;
use flynn_types::router::{Route, RouteKind};
use uuid::Uuid;

use crate::error::Result;
use crate::routes::{self, RouteSnapshot};
use crate::saved::SavedApp;

/// The app that is copied, as the cluster has it now.
pub(crate) struct Original {
    app: App,
    present: RouteSnapshot,
}

impl Original {
    pub(crate) async fn read(client: &Client, app: &App) -> Result<Self> {
        Ok(Self { app: app.clone(), present: RouteSnapshot::read(client, app).await? })
    }

    /// Restricts the routes that the copy gets, which all have the domain `saved_domain`.
    pub(crate) fn restrict(&self, saved: &mut SavedApp, saved_domain: &str, cluster_domain: &str) {
        // An app without HTTP routes keeps all visitors out.
        if self.present.routes.iter().all(|route| route.kind != RouteKind::Http) {
            saved.routes.clear();
            saved.has_only_saved_routes = true;
            return;
        }

        // The app may have moved to another domain since the backup. Its settings are the current ones, so they come last.
        let own_domain = format!("{}.{cluster_domain}", self.app.name);
        let main_domain = routes::model_domain(&self.present.routes, &self.present.policies, &own_domain);
        let new_domain = main_domain.as_deref().filter(|domain| *domain != saved_domain);

        for domain in [Some(saved_domain), new_domain].into_iter().flatten() {
            self.add_restricted_paths(saved, saved_domain, domain);
            self.follow_policies(saved, domain);
        }
    }

    /// Without its own route, a path that was closed after the backup would be served by the open route above it.
    fn add_restricted_paths(&self, saved: &mut SavedApp, saved_domain: &str, domain: &str) {
        for route in self.present.routes.iter().filter(|route| route.domain == domain) {
            let Some(policy) = self.present.policies.get(&route.id).filter(|it| it.is_private()) else { continue };

            // If the route's path was changed, the backup has its id for the earlier path.
            let id = Uuid::new_v4().to_string();
            let mut added = Route { id, domain: saved_domain.to_owned(), maintenance: false, ..route.clone() };
            if saved.routes.iter().any(|it| routes::matches_same_requests(it, &added)) {
                continue;
            }

            routes::adopt_prefix(&mut added.service, &self.app, &saved.app);
            saved.route_policies.insert(added.id.clone(), policy.clone());
            saved.routes.push(added);
        }
    }

    /// Copies the passwords, allowed networks, HTTPS redirect and HSTS from the route that now serves each path in `domain`.
    fn follow_policies(&self, saved: &mut SavedApp, domain: &str) {
        for route in &mut saved.routes {
            let in_domain = Route { domain: domain.to_owned(), ..route.clone() };
            let Some(serving) = self.present.route_above(&in_domain) else { continue };

            routes::keep_https(route, serving);
            let policy = saved.route_policies.entry(route.id.clone()).or_default();
            *policy = routes::replacement_policy(policy, self.present.policies.get(&serving.id));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use flynn_types::router::RoutePolicy;

    use super::*;

    /// Takes the address of each route, and the one user whom it admits. An open route has an empty name there.
    fn snapshot(routes: &[(&str, &str)]) -> RouteSnapshot {
        let mut snapshot = RouteSnapshot { routes: Vec::new(), policies: BTreeMap::new() };
        for &(address, user) in routes {
            let (domain, path) = address.split_at(address.find('/').unwrap());
            let route = Route { id: address.into(), domain: domain.into(), path: path.into(), ..Route::default() };
            snapshot.routes.push(route);

            let users = if user.is_empty() { Vec::new() } else { vec![user.to_owned()] };
            snapshot.policies.insert(address.into(), RoutePolicy { users, ..RoutePolicy::default() });
        }
        snapshot
    }

    /// Returns each path of a copy of `shop`, with its users. The original has this name and these routes now.
    fn copy_of(saved: &[(&str, &str)], name: &str, present: RouteSnapshot) -> Vec<String> {
        let RouteSnapshot { routes, policies } = snapshot(saved);
        let mut saved = SavedApp { routes, route_policies: policies, ..SavedApp::default() };
        let original = Original { app: App { name: name.into(), ..App::default() }, present };

        original.restrict(&mut saved, "shop.test", "test");

        let describe = |route: &Route| format!("{}{}", route.path, saved.route_policies[&route.id].users.concat());
        saved.routes.iter().map(describe).collect()
    }

    #[test]
    fn a_copy_of_a_renamed_app_has_the_passwords_of_its_new_domain() {
        let present = snapshot(&[("store.test/", ""), ("store.test/admin/", "ann")]);
        assert_eq!(copy_of(&[("shop.test/", "")], "store", present), ["/", "/admin/ann"]);
    }

    #[test]
    fn a_copy_has_the_password_of_the_domain_to_which_the_original_redirects_now() {
        let mut present = snapshot(&[("shop.test/", ""), ("shop.example/", "ann")]);
        present.policies.get_mut("shop.test/").unwrap().redirect_to = "shop.example".into();
        assert_eq!(copy_of(&[("shop.test/", "")], "shop", present), ["/ann"]);
    }

    #[test]
    fn a_copy_of_an_app_that_was_taken_off_the_web_has_no_route() {
        assert_eq!(copy_of(&[("shop.test/", "")], "shop", snapshot(&[])), [""; 0]);
    }

    #[test]
    fn the_password_of_a_removed_route_does_not_open_a_copy_of_a_closed_site() {
        let saved = [("shop.test/", ""), ("shop.test/admin/", "ann")];
        assert_eq!(copy_of(&saved, "shop", snapshot(&[("shop.test/", "bob")])), ["/bob", "/admin/bob"]);
        assert_eq!(copy_of(&saved, "shop", snapshot(&[("shop.test/", "")])), ["/", "/admin/ann"]);
    }
}
