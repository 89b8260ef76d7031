//! Creates the routes of an imported app. The copy must not be more open than the original.

use flynn_controller_client::{ClientError, keeps_out_as, serving_route};
use flynn_types::error::ErrorCode;
use flynn_types::router::{Certificate, Route, RouteKind, RoutePolicy};

use super::{Import, rename};
use crate::failure::Failure;
use crate::output;

impl Import<'_> {
    /// Every new app has a default route. Removes it from a private app, or gives it the password that the app had.
    ///
    /// Returns the number of routes that remain.
    pub(super) async fn set_up_default_route(&self) -> Result<usize, Failure> {
        let (controller, app) = (self.controller, &self.app.id);
        let saved = self.contents.routes.as_ref();
        if saved.is_some_and(|routes| routes.iter().all(|route| route.kind != RouteKind::Http)) {
            for route in controller.app_routes(app).await? {
                controller.delete_route(app, "http", &route.id).await?;
            }
            return Ok(0);
        }

        let mut policies = self.contents.extras.route_policies.values();
        if let Some(policy) = policies.find(|policy| policy.is_private()) {
            let policy = RoutePolicy { redirect_to: String::new(), ..policy.clone() };
            for route in controller.app_routes(app).await? {
                controller.set_route_policy(app, &route.id, &policy).await?;
            }
        }
        Ok(1)
    }

    /// Returns the number of added routes. A route that the cluster refuses is not worth losing the loaded databases.
    pub(super) async fn add_saved_routes(&self) -> Result<usize, Failure> {
        // A path needs the route of its domain.
        let mut saved: Vec<_> = self.contents.routes.iter().flatten().collect();
        saved.sort_by_key(|route| route.path.len());

        let (controller, app) = (self.controller, &self.app.id);
        let policies = &self.contents.extras.route_policies;
        let default_routes = controller.app_routes(app).await?;

        let mut added = 0;
        let mut refused_restrictions = Vec::new();
        for route in saved {
            let policy = policies.get(&route.id);
            let new = self.copy_of(route);

            // The default route was restricted as a precaution. If the app had that very route, its own policy counts.
            let is_same =
                |it: &&Route| it.port == new.port && it.service == new.service && address(it) == address(&new);
            if let Some(default) = default_routes.iter().find(is_same) {
                if !policies.is_empty() {
                    controller.set_route_policy(app, &default.id, &policy.cloned().unwrap_or_default()).await?;
                }
                continue;
            }

            match controller.create_route_with_policy(app, &new, policy).await {
                Ok(_) => added += 1,
                // Another app has the route, such as the exported one.
                Err(ClientError::Status { error, .. }) if error.code == ErrorCode::Conflict => {
                    if policy.is_some_and(RoutePolicy::is_private) {
                        output::message(&format!(
                            "Warning: the protected route {} was not added, because another app or team has it. If you \
                             move it to this app, protect it again.",
                            address(route)
                        ));
                    }
                }
                Err(ClientError::Status { status, error, .. })
                    if error.code == ErrorCode::Validation || status == 403 =>
                {
                    output::message(&format!("The route {} was not added: {}", address(route), error.message));
                    refused_restrictions.extend(policy.filter(|it| it.is_private()).map(|policy| (new, policy)));
                }
                Err(err) => return Err(err.into()),
            }
        }

        for (route, policy) in refused_restrictions {
            self.keep_closed(&route, policy).await?;
        }
        Ok(added)
    }

    /// Copies the users and allowed networks of a refused route to the public route that now serves its path.
    async fn keep_closed(&self, refused: &Route, restriction: &RoutePolicy) -> Result<(), Failure> {
        let (controller, app) = (self.controller, &self.app.id);
        let routes = controller.app_routes(app).await?;
        let serving = serving_route(&routes, refused).filter(|serving| serving.service == refused.service);
        let Some(serving) = serving else { return Ok(()) };
        let (site, path) = (address(serving), address(refused));

        let mut policy = controller.app_route_policies(app).await?.remove(&serving.id).unwrap_or_default();
        if keeps_out_as(&policy, restriction) {
            return Ok(());
        }
        if policy.is_private() {
            output::message(&format!("Warning: {path} now admits all visitors whom the route {site} admits."));
            return Ok(());
        }

        policy.users.clone_from(&restriction.users);
        policy.allowed_networks.clone_from(&restriction.allowed_networks);
        controller.set_route_policy(app, &serving.id, &policy).await?;
        output::message(&format!(
            "The route {site} has got the restriction of {path}, which would otherwise be public. First add the route \
             {path} with its restriction, and then open {site} with `flynn route update`."
        ));
        Ok(())
    }

    fn copy_of(&self, old: &Route) -> Route {
        let without_id =
            |it: &Certificate| Certificate { cert: it.cert.clone(), key: it.key.clone(), ..Certificate::default() };
        Route {
            id: String::new(),
            parent_ref: String::new(),
            service: rename::service(&old.service, self.contents.app.service_prefix(), self.app.service_prefix()),
            certificate: old.certificate.as_ref().map(without_id),
            created_at: Default::default(),
            updated_at: Default::default(),
            ..old.clone()
        }
    }
}

fn address(route: &Route) -> String {
    match route.kind {
        RouteKind::Http => format!("{}{}", route.domain, route.path),
        _ => format!("at port {}", route.port),
    }
}
