//! The endpoints.

mod branch;
mod builds;
mod catalogues;
mod plans;
mod projects;

use flynn_endpoints::Endpoints;

pub fn endpoints() -> Endpoints {
    plans::endpoints()
        .merge(projects::endpoints())
        .merge(branch::endpoints())
        .merge(builds::endpoints())
        .merge(catalogues::endpoints())
}
