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
const RECEIVER: &[&str] = &[
    "GET /apps/{app}*",
    "GET /artifacts/{id}",
    "GET /deployments/{id}",
    "GET /events",
    "GET /project-builds/{id}",
    "GET /project-uploads/*",
    "GET /providers",
    "GET /releases/{id}",
    "GET /upload-permission",
    "POST /apps/{app}/builds",
    "POST /apps/{app}/deploy",
    "POST /apps/{app}/downloads",
    "POST /apps/{app}/host-keys",
    "POST /apps/{app}/jobs",
    "POST /apps/{app}/jobs/{job}/attach",
    "POST /apps/{app}/schedules",
    "POST /artifacts",
    "POST /builds/*",
    "POST /project-fetches",
    "POST /providers/{provider}/resources",
    "POST /releases",
    "PUT /project-builds/{id}",
    "PUT /apps/{app}/releases/{id}/failure",
    "PUT /apps/{app}/scale/{release}",
    "DELETE /apps/{app}/build-images",
    "DELETE /apps/{app}/formations/{release}",
    "DELETE /apps/{app}/jobs/{job}",
    "DELETE /apps/{app}/schedules/{number}",
];
/// A worker creates neither releases nor routes. The module `workers` limits which releases it starts.
const WORKER: &[&str] = &[
    "GET /apps/{app}",
    "GET /apps/{app}/log",
    "GET /apps/{app}/releases",
    "GET /apps/{app}/resources",
    "GET /apps/{app}/routes",
    "GET /hosts",
    "POST /apps/{app}",
    "POST /apps/{app}/jobs",
    "POST /domain-migrations/{id}/steps",
    "POST /worker-login",
    "PUT /apps/{app}/release",
    "PUT /apps/{app}/scale/{release}",
    "DELETE /apps/{app}/build-images",
    "DELETE /apps/{app}/formations/{release}",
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
        let rules = match self {
            Self::Router => ROUTER,
            Self::Receiver => RECEIVER,
            Self::Worker => WORKER,
            Self::Scheduler => SCHEDULER,
            Self::Status => STATUS,
        };
        let endpoint = format!("{method} {path}");
        let matches =
            |rule: &&str| rule.strip_suffix('*').map_or(*rule == endpoint, |start| endpoint.starts_with(start));
        endpoint == "GET /.well-known/status" || rules.iter().any(matches)
    }

    /// The releases of the platform's own apps hold the cluster's key.
    pub fn may(self, action: Action, app: &App) -> bool {
        match self {
            Self::Receiver => action == Action::Read || !flynn_catalogue::Component::is_component(app),
            Self::Worker => action != Action::Reveal,
            Self::Router | Self::Scheduler | Self::Status => true,
        }
    }
}
