//! Decides whether each app of a backup is created, replaced or skipped.

use flynn_backup::restore::{Plan, PlannedApp, RestoreAction};
use flynn_types::controller::App;

use crate::UNFINISHED;
use crate::saved::SavedApp;

/// Compares the saved apps with those of the cluster. Apps that are not in the backup stay as they are.
pub(crate) fn plan(saved: &[SavedApp], current: &[App]) -> Plan {
    let fate = |name: &str| match current.iter().find(|app| app.name == name) {
        None => RestoreAction::Created,
        Some(app) if app.is_system() => RestoreAction::LeftOut,
        Some(app) if app.meta.contains_key(UNFINISHED) => RestoreAction::Finished,
        Some(_) => RestoreAction::Replaced,
    };
    let apps = saved.iter().map(|saved| PlannedApp {
        name: saved.app.name.clone(),
        fate: fate(&saved.app.name),
        databases: saved.databases().count() + saved.tenants().count(),
    });
    Plan { apps: apps.collect() }
}

#[cfg(test)]
mod tests {
    use flynn_types::controller::app_meta;

    use super::*;

    #[test]
    fn each_app_gets_a_planned_action() {
        let app = |name: &str, meta: &[&str]| App {
            name: name.into(),
            meta: meta.iter().map(|key| ((*key).to_owned(), "true".to_owned())).collect(),
            ..App::default()
        };
        let current =
            [app("shop", &[]), app("half", &[UNFINISHED]), app("status", &[app_meta::SYSTEM]), app("other", &[])];
        let saved =
            ["half", "new", "shop", "status"].map(|name| SavedApp { app: app(name, &[]), ..SavedApp::default() });
        let fates: Vec<_> = plan(&saved, &current).apps.into_iter().map(|app| app.fate).collect();
        assert_eq!(
            fates,
            [RestoreAction::Finished, RestoreAction::Created, RestoreAction::Replaced, RestoreAction::LeftOut]
        );
    }
}
