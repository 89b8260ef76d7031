//! The controller's rules, as functions that handlers and background tasks both call.
//!
//! A rule such as [`apps::create`] takes the shared [`ApiState`], the caller and plain values. It checks them, commits one
//! transaction, and wakes the tasks that the change concerns. A function that takes a `Change` is one step of its caller's
//! transaction instead. The modules use each other in this direction:
//!
//! ```text
//! deleted ─► apps ─► routes             jobs ─► releases ◄─ deployments
//!     ├─► resources                                 │
//!     └─► formations ◄──────────────────────────────┘
//!                   │
//!                   ▼
//! auth, audit, quota, limits, platform_guard, history, app_data, hosts ─► state ─► config, events
//! ```
//!
//! # Who may do what
//!
//! ```text
//! request ─► Caller ─► the endpoint's Permission ─► rule: ids in the body ─► secrets hidden or recorded ─► streams rechecked
//! ```
//!
//! No endpoint can be registered without a [`auth::Permission`], which `flynn-endpoints` checks before the handler runs. That check
//! covers the objects in the path. A rule checks only the other objects that it finds, so code that calls a rule outside of a
//! request must check the app itself. `tests/it/endpoints.txt` of `flynn-people` needs a row for each endpoint.
//!
//! Only apps have a team. Domains, services, resources and images belong to the apps that have them. The receivers of code and
//! images ask the controller with their client's credentials.
//!
//! Tokens are random. They are looked up on each request, and twice a second while a stream is open. The entry of the audit log is
//! local to the request's task, and the request's first transaction writes it. Secrets in responses are found by their shape.
//!
//! A component's key is derived from the cluster's key. discoverd hands it out in place of that key, unless a controller of an
//! earlier version still runs, so an update and its rollback need no step for it.
//!
//! # What belongs to an app
//!
//! Releases never change, but attached resources and volume mounts belong to the app. The controller lays them over a release when
//! it hands the release out ([`app_data`]), so old clients and rollbacks cannot lose them. It replaces rotated passwords there too.
//! The numbered history refers to releases by id.
//!
//! The scheduler gives each job a number. A volume belongs to an app, a process type, a path and such a number; number 0 marks a
//! detached volume. The worker stops an old job with a volume before it starts the new one. For a one-off job, the scheduler ranks
//! the hosts, and the controller starts the job ([`jobs`]).
//!
//! Deleting an app is one transaction ([`deleted`]). It marks the app as earlier versions do, and keeps its routes, formation and
//! schedules in `deleted_objects`. A background task stops the app's databases, and purges them and its volumes when that row is due.
//!
//! **Invariant:** no rule calls the controller's API, and none needs a request.
//! **Invariant:** processes keep no state of their own, so any of them can handle any request.

#![forbid(unsafe_code)]

pub mod app_data;
pub mod apps;
pub mod artifacts;
pub mod audit;
mod audit_limits;
pub mod auth;
pub mod config;
pub mod credentials;
pub mod deleted;
pub mod deployments;
pub mod domain;
pub mod domain_migration;
pub mod events;
pub mod formations;
pub mod go_stacks;
pub mod history;
pub mod hosts;
pub mod jobs;
pub mod limits;
pub mod managed_certificates;
mod mode;
pub mod network;
pub mod operations;
pub mod platform_guard;
pub mod quota;
pub mod releases;
pub mod resources;
pub mod routes;
pub mod schedule_times;
pub mod scheduler;
pub mod sharing;
mod state;
pub mod system_env;
pub mod validation;
pub mod volumes;
pub mod workers;

pub use mode::{Discovery, Mode};
pub use state::{ApiState, Inner, Wakeups};
