//! The endpoints of backups.

mod copies;
mod legacy;
mod stored;
mod volumes;

use flynn_endpoints::Endpoints;

pub fn endpoints() -> Endpoints {
    Endpoints::new()
        .merge(legacy::endpoints())
        .merge(stored::endpoints())
        .merge(copies::endpoints())
        .merge(volumes::endpoints())
}
