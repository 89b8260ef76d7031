//! The endpoints of builds and repositories.

mod build;
mod host_key;
mod repository;

use flynn_endpoints::Endpoints;

pub fn endpoints() -> Endpoints {
    Endpoints::new().merge(build::endpoints()).merge(host_key::endpoints()).merge(repository::endpoints())
}
