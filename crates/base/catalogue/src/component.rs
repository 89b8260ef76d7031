//! One system app of the platform.

use flynn_types::controller::{App, Strategy, app_meta};
use serde::Deserialize;

use crate::{Catalogue, Declaration, Grant, Right};

/// The provider of the databases of components.
pub const DATABASE_PROVIDER: &str = "postgres";
/// Marks an app that was created from the catalogue, so that an operator's app of the same name is never taken over.
const MARKER: &str = "flynn-component";

#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Component {
    /// The name of its app.
    pub name: String,
    pub image: String,
    /// Completes the sentence "without it, …". A component without this text is optional: operators may stop or delete it.
    pub consequence_of_loss: Option<String>,
    /// Runs before there is a scheduler, which never stops its last job. A backup describes it outside of the database.
    #[serde(default)]
    pub critical: bool,
    /// New clusters do not get the component, and an update stops it. Its data stays until an operator deletes the app.
    #[serde(default)]
    pub retired: bool,
    strategy: Option<Strategy>,
    #[serde(default)]
    deploy_timeout: i32,
    /// Gets a database when it is created.
    #[serde(default)]
    pub database: bool,
    #[serde(default)]
    one_off: OneOff,
    #[serde(flatten)]
    pub declaration: Declaration,
}

/// The grant of jobs that belong to no declared process type.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct OneOff {
    service: Option<String>,
    rights: Vec<Right>,
}

impl Component {
    /// Looks an app up in this program's catalogue. An ordinary app is no component, whatever its name.
    pub fn of(app: &App) -> Option<&'static Self> {
        Catalogue::own().component(&app.name).filter(|_| Self::is_component(app))
    }

    /// Whether the app was created as a component, by this release of Flynn or by another.
    pub fn is_component(app: &App) -> bool {
        app.is_system() && (app.meta.contains_key(MARKER) || Declaration::has_baseline(&app.name))
    }

    /// Whether the platform cannot live without this component.
    pub fn is_required(&self) -> bool {
        self.consequence_of_loss.is_some() && !self.retired
    }

    /// Whether the standard manifest has always had this component. A cluster that lacks it was meant to.
    pub fn is_original(&self) -> bool {
        Declaration::has_baseline(&self.name)
    }

    pub fn grant(&'static self, process_type: &str) -> Grant {
        match self.declaration.processes.get(process_type) {
            Some(process) => Grant { service: Some(&process.spec.service), instance: None, rights: &process.rights },
            None => Grant { service: self.one_off.service.as_deref(), instance: None, rights: &self.one_off.rights },
        }
    }

    /// Returns the app to create for this component.
    pub fn app(&self) -> App {
        let mut flags = vec![app_meta::SYSTEM];
        if self.critical {
            flags.push(app_meta::CRITICAL);
        }
        if !self.is_original() {
            flags.push(MARKER);
        }

        App {
            name: self.name.clone(),
            meta: flags.into_iter().map(|key| (key.to_owned(), "true".to_owned())).collect(),
            strategy: self.strategy.map(|strategy| strategy.as_str().to_owned()).unwrap_or_default(),
            deploy_timeout: self.deploy_timeout,
            ..App::default()
        }
    }
}
