//! The endpoints of backups.

mod legacy;
mod stored;
mod volumes;

use flynn_endpoints::Endpoints;

pub fn endpoints() -> Endpoints {
    Endpoints::new().merge(legacy::endpoints()).merge(stored::endpoints()).merge(volumes::endpoints())
}
