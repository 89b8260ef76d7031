//! The endpoints of metrics and logs.

mod log;
mod log_search;
mod metrics;

use flynn_endpoints::Endpoints;

pub fn endpoints() -> Endpoints {
    Endpoints::new().merge(log::endpoints()).merge(log_search::endpoints()).merge(metrics::endpoints())
}
