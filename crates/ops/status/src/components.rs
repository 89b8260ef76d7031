//! The list of components to probe.

use std::sync::LazyLock;

use flynn_catalogue::Catalogue;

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

/// The probes that the catalogue declares, sorted by name.
pub static COMPONENTS: LazyLock<Vec<Component>> = LazyLock::new(|| {
    let mut components = Vec::new();
    for (service, probe) in Catalogue::own().probes() {
        let target = if probe.leader { ProbeTarget::Leader } else { ProbeTarget::Any };
        components.push(Component {
            name: probe.name_for(service),
            service,
            target,
            port: probe.port,
            optional: probe.optional,
        });
    }
    components.sort_by_key(|component| component.name);
    components
});
