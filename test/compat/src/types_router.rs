//! Released items of `flynn_types::router`.

use flynn_types::router::{Backend, Certificate, Hsts, Route, RouteKind, StreamEvent, StreamEventKind};
use flynn_types::time::GoTime;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Debug;
use std::hash::Hash;

fn route_kind_variants(this: RouteKind) {
    match this {
        RouteKind::Http | RouteKind::Tcp => {}
    }
}
implements!(RouteKind: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + PartialOrd + Ord + Hash + Serialize + DeserializeOwned);

fields!(Route:
    kind: RouteKind, id: String, parent_ref: String, service: String, port: u16, leader: bool, created_at: GoTime,
    updated_at: GoTime, domain: String, certificate: Option<Certificate>, tls_cert: String, tls_key: String,
    sticky: bool, path: String, drain_backends: bool, disable_keep_alives: bool, managed_certificate_domain: String,
    maintenance: bool, max_body_bytes: u64, backend_protocol: String, proxy_protocol: String, https_redirect: bool,
    hsts: Option<Hsts>
);
fn route_key_pair(this: &Route) {
    let _: Option<(&str, &str)> = Route::key_pair(this);
}
fn route_without_key(this: Route) -> Route {
    Route::without_key(this)
}
implements!(Route: Send + Sync + Clone + Default + PartialEq + Eq + Serialize + DeserializeOwned + Debug);

fields!(Hsts:
    max_age: u64, include_subdomains: bool, preload: bool
);
implements!(Hsts: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(Certificate:
    id: String, routes: Vec<String>, cert: String, key: String, created_at: GoTime, updated_at: GoTime
);
implements!(Certificate: Send + Sync + Clone + Default + PartialEq + Eq + Serialize + DeserializeOwned + Debug);

fields!(Backend:
    service: String, addr: String, app: String, job_id: String
);
implements!(Backend: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fn stream_event_kind_variants(this: StreamEventKind) {
    match this {
        StreamEventKind::Set
        | StreamEventKind::Remove
        | StreamEventKind::BackendUp
        | StreamEventKind::BackendDown
        | StreamEventKind::BackendDrained => {}
    }
}
fn stream_event_kind_as_str(this: StreamEventKind) -> &'static str {
    StreamEventKind::as_str(this)
}
implements!(StreamEventKind: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + Hash + Serialize + DeserializeOwned);

fields!(StreamEvent:
    event: StreamEventKind, route: Option<Route>, backend: Option<Backend>
);
fn stream_event_new(event: StreamEventKind) -> StreamEvent {
    StreamEvent::new(event)
}
implements!(StreamEvent: Send + Sync + Clone + Debug + PartialEq + Eq + Serialize + DeserializeOwned);
