//! The endpoints of builds and repositories.

mod build;
mod repository;

use flynn_endpoints::Endpoints;

pub fn endpoints() -> Endpoints {
    Endpoints::new().merge(build::endpoints()).merge(repository::endpoints())
}
