//! Reads a catalogue, and answers questions about all of its components.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use std::sync::OnceLock;

use flynn_types::discoverd::{is_platform_service, validate_service_name};
use serde::Deserialize;

use crate::{Component, Probe, Process, Route};

/// The text of the catalogue that is compiled in.
pub const STANDARD: &str = include_str!("../catalogue.toml");

static OWN: OnceLock<Catalogue> = OnceLock::new();

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Catalogue {
    /// In the order of an update.
    pub components: Vec<Component>,
    /// The probes of services that belong to no component, by service.
    #[serde(default)]
    other_probes: BTreeMap<String, Probe>,
}

#[derive(Debug, thiserror::Error)]
pub enum CatalogueError {
    #[error(transparent)]
    Syntax(#[from] toml::de::Error),
    #[error("two components have the {0}")]
    Duplicate(String),
    #[error("{0} needs a valid service and at least one replica")]
    Process(String),
    #[error("the route of {0} names a service that none of its process types has")]
    Route(String),
}

impl FromStr for Catalogue {
    type Err = CatalogueError;

    fn from_str(text: &str) -> Result<Self, CatalogueError> {
        let mut catalogue: Self = toml::from_str(text)?;
        catalogue.validate()?;

        for component in catalogue.components.iter_mut().filter(|component| !component.is_required()) {
            for probe in component.declaration.processes.values_mut().filter_map(|process| process.probe.as_mut()) {
                probe.optional = true;
            }
        }
        Ok(catalogue)
    }
}

impl Catalogue {
    /// Returns the catalogue of the running program.
    pub fn own() -> &'static Self {
        OWN.get_or_init(|| STANDARD.parse().expect("a test parses the standard catalogue"))
    }

    /// Makes this the catalogue of the running program, for a release that brings its own.
    ///
    /// # Panics
    /// Panics if the program has already used another catalogue.
    pub fn install(self) {
        assert!(OWN.set(self).is_ok(), "the catalogue was used before it was installed");
    }

    fn validate(&self) -> Result<(), CatalogueError> {
        let mut claims = Vec::new();
        for Component { name, declaration, .. } in &self.components {
            claims.push(format!("name {name}"));
            for (kind, process) in &declaration.processes {
                // A job counts as up only once it has registered, so an update could not check one without a service.
                if validate_service_name(&process.spec.service).is_err() || process.replicas < 1 {
                    return Err(CatalogueError::Process(format!("{name}.{kind}")));
                }
                claims.push(format!("service {}", process.spec.service));
            }

            if let Some(route) = &declaration.route {
                if declaration.processes.values().all(|process| process.spec.service != route.service) {
                    return Err(CatalogueError::Route(name.clone()));
                }
                claims.push(format!("subdomain {}", route.subdomain));
            }
        }

        let mut seen = BTreeSet::new();
        match claims.iter().find(|claim| !seen.insert(*claim)) {
            Some(claim) => Err(CatalogueError::Duplicate(claim.clone())),
            None => Ok(()),
        }
    }

    /// Also finds retired components, whose jobs keep their declared rights until they stop.
    pub fn component(&self, name: &str) -> Option<&Component> {
        self.components.iter().find(|component| component.name == name)
    }

    /// Returns the components that are not retired.
    pub fn active(&self) -> impl Iterator<Item = &Component> {
        self.components.iter().filter(|component| !component.retired)
    }

    /// Whether apps may only look this service up, and neither join nor change it.
    pub fn reserves_service(&self, service: &str) -> bool {
        let mut processes = self.components.iter().flat_map(|component| component.declaration.processes.values());
        is_platform_service(service)
            || crate::pooler::instance_of_service(service).is_some()
            || processes.any(|process| process.spec.service == service)
    }

    /// Whether clients send the cluster's key to this service.
    pub fn takes_cluster_key(&self, service: &str) -> bool {
        self.routes().any(|route| route.takes_cluster_key && route.service == service)
    }

    fn routes(&self) -> impl Iterator<Item = &Route> {
        self.active().filter_map(|component| component.declaration.route.as_ref())
    }

    /// Returns all probes of the status, each with its service.
    pub fn probes(&self) -> Vec<(&str, &Probe)> {
        let mut probes: Vec<_> = self.other_probes.iter().map(|(service, probe)| (service.as_str(), probe)).collect();
        for Process { spec, probe, .. } in self.active().flat_map(|component| component.declaration.processes.values())
        {
            probes.extend(probe.as_ref().map(|probe| (spec.service.as_str(), probe)));
        }
        probes
    }

    pub fn is_optional_probe(&self, name: &str) -> bool {
        self.probes().into_iter().any(|(service, probe)| probe.optional && probe.name_for(service) == name)
    }
}

#[cfg(test)]
mod tests {
    use flynn_types::controller::App;

    use super::*;
    use crate::Right;

    fn with(process: &str) -> Result<Catalogue, String> {
        let text =
            format!("{STANDARD}\n[[components]]\nname = 'extra'\nimage = 'extra'\nprocesses.web = {{ {process} }}");
        text.parse().map_err(|err: CatalogueError| err.to_string())
    }

    #[test]
    fn a_new_component_has_its_service_to_itself_and_is_optional() {
        let catalogue = with("service = 'extra', replicas = 1, probe = {}").unwrap();
        assert!(catalogue.reserves_service("extra") && !catalogue.reserves_service("shop-web"));
        assert!(catalogue.is_optional_probe("extra") && !catalogue.is_optional_probe("router"));
    }

    #[test]
    fn mistakes_in_a_catalogue_are_named() {
        for (process, message) in [
            ("service = 'postgres', replicas = 1", "two components have the service postgres"),
            ("replicas = 1", "extra.web needs a valid service"),
            ("service = 'extra', replicas = 1, rights = ['all']", "unknown variant `all`"),
        ] {
            let err = with(process).unwrap_err();
            assert!(err.contains(message), "{err}");
        }
    }

    #[test]
    fn an_operators_app_is_no_component_whatever_its_name() {
        let router = Catalogue::own().component("router").unwrap().app();
        assert!(Component::is_component(&router));
        assert!(!Component::is_component(&App { name: "extra".into(), ..router.clone() }));
        assert!(!Component::is_component(&App { meta: BTreeMap::new(), ..router }));
    }

    #[test]
    fn only_the_controller_and_the_scheduler_control_hosts() {
        let mut holders = Vec::new();
        for component in &Catalogue::own().components {
            let kinds = component.declaration.processes.keys().map(String::as_str).chain(["one-off"]);
            let kinds = kinds.filter(|kind| component.grant(kind).has(Right::ControlHosts));
            holders.extend(kinds.map(|kind| format!("{}.{kind}", component.name)));
        }
        assert_eq!(holders, ["controller.scheduler", "controller.web"]);
    }
}
