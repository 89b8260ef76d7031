//! The components of the platform as callers, each with the endpoints that it needs.

use axum::http::Method;
use flynn_types::access::Action;
use flynn_types::controller::App;

/// A final `*` stands for the rest of a path.
const ROUTER: &[&str] = &[
    "GET /routes",
    "GET /route-policies",
    "GET /events",
    "GET /acme/*",
    "PUT /acme/lease",
    "PUT /acme/account",
    "PUT /acme/records/*",
    "DELETE /acme/*",
];
const STATUS: &[&str] = &[
    "GET /apps",
    "GET /active-jobs",
    "GET /routes",
    "GET /acme/records",
    "GET /backup",
    "GET /backups",
    "GET /access-warnings",
];
const SCHEDULER: &[&str] = &[
    "GET /formations",
    "GET /active-jobs",
    "GET /volumes",
    "GET /sinks",
    "GET /events",
    "GET /apps/{app}*",
    "PUT /apps/{app}/jobs/{job}",
    "PUT /apps/{app}/scale/{release}",
    "PUT /volumes/{id}",
];
const DEPLOYING: &[&str] = &[
    "GET /apps/{app}*",
    "GET /releases/{id}",
    "GET /deployments/{id}",
    "GET /events",
    "POST /releases",
    "POST /apps/{app}/deploy",
    "POST /apps/{app}/jobs",
    "PUT /apps/{app}/scale/{release}",
    "DELETE /apps/{app}/formations/{release}",
    "DELETE /apps/{app}/jobs/{job}",
    "DELETE /apps/{app}/build-images",
];
const RECEIVER: &[&str] = &[
    "GET /artifacts/{id}",
    "GET /upload-permission",
    "GET /providers",
    "POST /artifacts",
    "POST /apps/{app}/builds",
    "POST /builds/*",
    "POST /providers/{provider}/resources",
    "POST /apps/{app}/jobs/{job}/attach",
    "POST /apps/{app}/host-keys",
    "POST /apps/{app}/schedules",
    "PUT /apps/{app}/releases/{id}/failure",
    "DELETE /apps/{app}/schedules/{number}",
];
const WORKER: &[&str] = &[
    "GET /hosts",
    "GET /routes",
    "GET /route-policies",
    "POST /apps/{app}",
    "POST /apps/{app}/route*",
    "PUT /apps/{app}/release",
    "PUT /apps/{app}/routes/{kind}/{id}",
    "DELETE /apps/{app}/releases/{id}",
    "DELETE /apps/{app}/routes/*",
    "DELETE /providers/*",
];

/// A component with a key of its own (`flynn_types::access::component_key`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Component {
    Router,
    Receiver,
    Worker,
    Scheduler,
    Status,
}

impl Component {
    pub fn named(name: &str) -> Option<Self> {
        Some(match name {
            "router" => Self::Router,
            "gitreceive" => Self::Receiver,
            "worker" => Self::Worker,
            "scheduler" => Self::Scheduler,
            "status" => Self::Status,
            _ => return None,
        })
    }

    /// `path` is the pattern by which the endpoint is registered.
    pub fn may_call(self, method: &Method, path: &str) -> bool {
        let lists: &[&[&str]] = match self {
            Self::Router => &[ROUTER],
            Self::Receiver => &[DEPLOYING, RECEIVER],
            Self::Worker => &[DEPLOYING, WORKER],
            Self::Scheduler => &[SCHEDULER],
            Self::Status => &[STATUS],
        };
        let endpoint = format!("{method} {path}");
        let matches =
            |rule: &&str| rule.strip_suffix('*').map_or(*rule == endpoint, |start| endpoint.starts_with(start));
        endpoint == "GET /.well-known/status" || lists.iter().any(|rules| rules.iter().any(matches))
    }

    /// The releases of the platform's own apps hold the cluster's key.
    pub fn may(self, action: Action, app: &App) -> bool {
        action == Action::Read || self != Self::Receiver || !flynn_catalogue::Component::is_component(app)
    }
}
