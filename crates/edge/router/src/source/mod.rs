//! Where routes and backends come from.
//!
//! A source is a task that sends [`Change`]s. [`RoutedServices`] lists the services whose instances it must follow.
//! [`file`] provides routes and instances, [`controller`] routes, [`discoverd`] instances, and [`acme`] automatic
//! certificates.

pub mod acme;
pub mod controller;
pub mod discoverd;
pub mod file;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use flynn_acme::View;
use flynn_types::router::Route;
use flynn_types::scaling::ServedPolicy;
use tokio::sync::{mpsc, watch};

/// Capacity of the change queue. Sources wait while it is full.
pub const CHANGE_QUEUE_CAPACITY: usize = 1024;

/// Takes changes from sources.
pub type Changes = mpsc::Sender<Change>;

/// The services that routes name.
pub type RoutedServices = watch::Receiver<Arc<BTreeSet<Arc<str>>>>;

/// The domains that need automatic certificates.
pub type Domains = watch::Receiver<Arc<BTreeSet<Arc<str>>>>;

/// By the id of the route. Most routes have none.
pub type Policies = Arc<BTreeMap<String, ServedPolicy>>;

/// An update from a source.
#[derive(Clone, Debug)]
pub enum Change {
    /// All routes and all services. Applied atomically: no request sees half of it.
    Everything { routes: Vec<Arc<Route>>, services: Vec<Membership> },
    /// The full list of routes.
    Routes(Vec<Route>),
    /// The policies of all routes. They come before the routes that they protect.
    Policies(Policies),
    /// A route is new or changed.
    Set(Box<Route>),
    /// A route was removed. Unknown ids are ignored.
    Remove { id: Box<str> },
    /// All instances of a service.
    Members(Membership),
    /// All automatic certificates and pending challenges.
    Acme(Arc<View>),
}

/// The instances of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    pub service: Box<str>,
    pub instances: Vec<Instance>,
    pub leader: Option<SocketAddr>,
}

/// One instance of a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instance {
    pub address: SocketAddr,
    /// `FLYNN_APP_NAME` of its metadata.
    pub app: Box<str>,
    /// `FLYNN_JOB_ID` of its metadata.
    pub job_id: Box<str>,
}

impl Instance {
    /// An instance of which only the address is known.
    pub fn new(address: SocketAddr) -> Self {
        Self { address, app: "".into(), job_id: "".into() }
    }
}
