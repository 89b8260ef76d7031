//! The list of components to probe.

/// A component and how to reach it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Component {
    /// The name in the response.
    pub name: &'static str,
    pub service: &'static str,
    pub target: ProbeTarget,
    /// Overrides the registered port.
    pub port: Option<u16>,
    /// Shown, but not needed for a healthy cluster.
    pub optional: bool,
}

/// Which instances determine a component's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeTarget {
    /// One healthy instance is enough.
    Any,
    Leader,
}

const fn any(name: &'static str) -> Component {
    Component { name, service: name, target: ProbeTarget::Any, port: None, optional: false }
}

const fn leader(name: &'static str) -> Component {
    Component { target: ProbeTarget::Leader, ..any(name) }
}

const fn database(name: &'static str, port: u16) -> Component {
    Component { port: Some(port), ..leader(name) }
}

/// The components of a standard cluster.
pub const COMPONENTS: &[Component] = &[
    any("blobstore"),
    any("controller"),
    leader("controller-scheduler"),
    any("controller-worker"),
    any("discoverd"),
    any("flannel"),
    any("gitreceive"),
    // Optional until every cluster runs it.
    Component { optional: true, ..any("tarreceive") },
    Component { port: Some(80), ..leader("logaggregator") },
    database("postgres", 5433),
    Component { optional: true, ..database("mariadb", 3307) },
    Component { optional: true, ..database("mongodb", 27018) },
    Component { service: "router-api", ..any("router") },
];
