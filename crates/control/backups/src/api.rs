//! The endpoints of backups.

mod copies;
mod legacy;
mod log_replays;
mod stored;
mod volumes;

use flynn_endpoints::Endpoints;

pub fn endpoints() -> Endpoints {
    Endpoints::new()
        .merge(legacy::endpoints())
        .merge(stored::endpoints())
        .merge(copies::endpoints())
        .merge(log_replays::endpoints())
        .merge(volumes::endpoints())
}
