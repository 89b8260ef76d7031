//! The host API on port 1113.

mod attach;
mod auth;
mod backups;
mod connections;
mod error;
mod exec;
mod history;
mod jobs;
mod router;
mod sinks;
mod stats;
mod status;
mod update;
mod volumes;
mod webhooks;

use std::sync::Arc;

use axum::Router;
use axum::http::Method;
use flynn_identity::{Allow, Endpoints, Rule};

pub(crate) use auth::AuthFailureLimiter;
pub(crate) use router::find as find_router;

use crate::host::Host;

fn open_endpoints() -> Endpoints<Arc<Host>> {
    Endpoints::default().route(Method::GET, "/host/status", Allow::Anyone, status::get).route(
        Method::GET,
        "/host/addresses/{ip}",
        Allow::Anyone,
        jobs::identify,
    )
}

/// These also need the host's key, if it has one.
fn guarded_endpoints() -> Endpoints<Arc<Host>> {
    Endpoints::default()
        .route(Method::GET, "/host/jobs", Allow::HOST_CONTROLLERS, jobs::list)
        .route(Method::GET, "/host/jobs/{id}", Allow::HOST_CONTROLLERS, jobs::get)
        .route(Method::PUT, "/host/jobs/{id}", Allow::HOST_CONTROLLERS, jobs::add)
        .route(Method::DELETE, "/host/jobs/{id}", Allow::HOST_CONTROLLERS, jobs::stop)
        .route(Method::POST, "/host/jobs/{id}/exec", Allow::HOST_CONTROLLERS, exec::exec)
        .route(Method::PUT, "/host/jobs/{id}/signal/{signal}", Allow::HOST_CONTROLLERS, jobs::signal)
        .route(Method::PUT, "/host/jobs/{id}/discoverd-deregister", Allow::HOST_CONTROLLERS, jobs::deregister)
        .route(Method::POST, "/attach", Allow::HOST_CONTROLLERS, attach::attach)
        .route(Method::POST, "/host/discoverd", Allow::HOST_CONTROLLERS, status::configure_discoverd)
        .route(Method::POST, "/host/network", Allow::HOST_CONTROLLERS, status::configure_network)
        .route(Method::POST, "/host/tags", Allow::HOST_CONTROLLERS, status::set_tags)
        .route(Method::POST, "/host/resource-check", Allow::HOST_CONTROLLERS, status::check_resources)
        .route(Method::PUT, "/host/drain", Allow::HOST_CONTROLLERS, status::drain)
        .route(Method::DELETE, "/host/drain", Allow::HOST_CONTROLLERS, status::undrain)
        .route(Method::POST, "/host/update", Allow::HOST_CONTROLLERS, update::update)
        .route(Method::GET, "/host/router/events", Allow::HOST_CONTROLLERS, router::events)
        .route(Method::GET, "/host/connections", Allow::HOST_CONTROLLERS, connections::list)
        .route(Method::POST, flynn_network::ResetNotice::PATH, Allow::HOST_CONTROLLERS, connections::reset)
        .route(Method::GET, "/host/metrics", Allow::HOST_CONTROLLERS, history::metrics)
        .route(Method::GET, "/host/logs/{app}", Allow::HOST_CONTROLLERS, history::logs)
        .route(Method::GET, "/host/logs/{app}/range", Allow::HOST_CONTROLLERS, history::log_range)
        .route(Method::GET, "/host/stats", Allow::HOST_CONTROLLERS, stats::host)
        .route(Method::GET, "/host/jobs-stats", Allow::HOST_CONTROLLERS, stats::jobs)
        .route(Method::GET, "/host/jobs/{id}/stats", Allow::HOST_CONTROLLERS, stats::job)
        .route(Method::GET, "/host/webhooks", Allow::HOST_CONTROLLERS, webhooks::list)
        .route(Method::POST, "/host/webhooks", Allow::HOST_CONTROLLERS, webhooks::add)
        .route(Method::DELETE, "/host/webhooks/{id}", Allow::HOST_CONTROLLERS, webhooks::remove)
        .route(Method::POST, "/storage/providers", Allow::HOST_CONTROLLERS, volumes::add_provider)
        .route(Method::POST, "/storage/providers/{id}/volumes", Allow::HOST_CONTROLLERS, volumes::create)
        .route(Method::GET, "/storage/volumes", Allow::HOST_CONTROLLERS, volumes::list)
        .route(Method::GET, "/storage/volumes/{id}", Allow::HOST_CONTROLLERS, volumes::get)
        .route(Method::DELETE, "/storage/volumes/{id}", Allow::HOST_CONTROLLERS, volumes::destroy)
        .route(Method::PUT, "/storage/volumes/{id}/size", Allow::HOST_CONTROLLERS, volumes::resize)
        .route(Method::PUT, "/storage/volumes/{id}/snapshot", Allow::HOST_CONTROLLERS, volumes::snapshot)
        .route(Method::POST, "/storage/volumes/{id}/pull_snapshot", Allow::HOST_CONTROLLERS, volumes::pull_snapshot)
        .route(Method::GET, "/storage/volumes/{id}/send", Allow::HOST_CONTROLLERS, volumes::send)
        .route(Method::GET, "/storage/volumes/{id}/files", Allow::HOST_CONTROLLERS, backups::export_volume)
        .route(Method::PUT, "/storage/volumes/{id}/files", Allow::HOST_CONTROLLERS, backups::import_volume)
        .route(Method::GET, "/storage/volumes/{id}/used-bytes", Allow::HOST_CONTROLLERS, backups::used_bytes)
        .route(Method::GET, "/storage/backups", Allow::HOST_CONTROLLERS, backups::room)
        .route(Method::PUT, "/storage/backups/{id}", Allow::HOST_CONTROLLERS, backups::store)
        .route(Method::GET, "/storage/backups/{id}", Allow::HOST_CONTROLLERS, backups::read)
        .route(Method::DELETE, "/storage/backups/{id}", Allow::HOST_CONTROLLERS, backups::delete)
        .route(Method::POST, "/storage/gc", Allow::HOST_CONTROLLERS, volumes::collect_garbage)
        .route(Method::GET, "/sinks", Allow::HOST_CONTROLLERS, sinks::list)
        .route(Method::PUT, "/sinks/{id}", Allow::HOST_CONTROLLERS, sinks::add)
        .route(Method::DELETE, "/sinks/{id}", Allow::HOST_CONTROLLERS, sinks::remove)
        .route(Method::POST, "/host/systemctl-restart", Allow::HOST_CONTROLLERS, update::restart)
}

/// Returns the endpoints of the host API with their callers.
pub fn rules() -> Vec<Rule> {
    [open_endpoints(), guarded_endpoints()].into_iter().flat_map(Endpoints::into_rules).collect()
}

pub(crate) fn router(host: Arc<Host>) -> Router {
    let [open, guarded] =
        [open_endpoints(), guarded_endpoints()].map(|it| it.into_routes(host.clone(), host.identities()));
    flynn_http::with_text_fallbacks(open.merge(guard(guarded, &host)))
}

/// Requires the host's key for these routes.
pub(crate) fn guard<S: Clone + Send + Sync + 'static>(router: Router<S>, host: &Arc<Host>) -> Router<S> {
    router.layer(axum::middleware::from_fn_with_state(Arc::clone(host), auth::require_key))
}
