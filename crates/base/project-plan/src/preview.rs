//! Turns the description in a pull request into that of its preview, and chooses the variables of the masking command.

use std::collections::BTreeMap;

use flynn_project_file::{AppSpec, DATABASE_MARK, Description, referenced_databases};
use flynn_types::preview::COMMIT_VARIABLE;
use flynn_types::scaling::Sleep;

use crate::export::looks_secret;
use crate::goal::Goal;
use crate::state::Cluster;
use crate::target::Target;

/// A variable whose name has one of these may name a server outside of the cluster.
const ADDRESS_WORDS: [&str; 8] = ["HOST", "SERVER", "ADDR", "ENDPOINT", "URL", "URI", "NODES", "BUCKET"];

/// The parts of a preview that its parent decides, whatever the file of the pull request says.
#[derive(Clone, Default)]
pub struct PreviewRules {
    /// The service for which previews are turned on.
    pub main_service: String,
    /// The service that has the preview's address.
    pub linked_service: String,
    /// The idle time after which the preview sleeps.
    pub sleep: String,
    pub keeps_schedules: bool,
    /// The variables that every app gets.
    pub env: BTreeMap<String, String>,
    /// By service: the variables that an app gets from the same app of the parent.
    pub inherited: BTreeMap<String, BTreeMap<String, String>>,
}

impl PreviewRules {
    /// Returns a sentence if the description cannot have a preview.
    pub fn enforce(&self, description: &mut Description, parent: &Description, commit: &str) -> Result<(), String> {
        if !description.apps.contains_key(&self.main_service) {
            return Err(format!("the file no longer has {}, for which previews are turned on", self.main_service));
        }

        let needed: Vec<_> = description.apps.values().flat_map(|app| app.depends_on.clone()).collect();
        for (service, app) in &mut description.apps {
            let original = parent.apps.get(service);
            reduce(app);
            app.public = original.is_some_and(|original| original.public) && !app.run_once;
            if !self.keeps_schedules {
                app.schedules.clear();
            }

            // A connection to a short name wakes no app, so only those sleep of which we know that visitors call them.
            let is_visited =
                *service == self.linked_service || original.is_some_and(|original| original.sleep.is_some());
            let sleeps = is_visited && !needed.contains(service);
            app.sleep = sleeps.then(|| Sleep { after: self.sleep.clone(), ignore: Vec::new() });

            app.env.extend(self.inherited.get(service).cloned().unwrap_or_default());
            app.env.extend(self.env.clone());
            // With this variable, a database container would restart for each commit.
            if app.build.as_ref().is_some_and(|build| build.git.is_empty()) {
                app.env.insert(COMMIT_VARIABLE.to_owned(), commit.to_owned());
            }
        }
        Ok(())
    }
}

/// Removes the addresses and the further jobs that are meant for production.
fn reduce(app: &mut AppSpec) {
    app.domains.clear();
    app.tcp_ports.clear();
    app.udp_ports.clear();
    for process in app.processes.values_mut() {
        process.count = process.count.map(|count| count.min(1));
        process.autoscale = None;
    }
}

/// Returns the file's variables for a service, with the addresses of the copied databases in `seed`.
///
/// Without them, a framework may fall back to SQLite, mask that, and report success. Other addresses and secrets are left out,
/// because with those the command could destroy real data.
pub fn variables_for_mask(goal: &Goal, seed: &Cluster, service: &str) -> BTreeMap<String, String> {
    let target = Target { goal, last: goal, cluster: seed, service };
    let mut env = BTreeMap::new();
    for (name, value) in goal.description.apps.get(service).iter().flat_map(|app| &app.env) {
        let is_harmless = if value.contains(DATABASE_MARK) {
            referenced_databases(value).all(|database| seed.database(service, database).is_some())
        } else {
            !looks_secret(name, value) && !looks_like_an_address(name, value)
        };
        if is_harmless {
            env.insert(name.clone(), target.resolve(value));
        }
    }
    env
}

fn looks_like_an_address(name: &str, value: &str) -> bool {
    ADDRESS_WORDS.iter().any(|word| name.to_uppercase().contains(word)) || value.contains([':', '@', '='])
}
