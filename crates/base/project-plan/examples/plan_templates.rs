//! Plans each template of a catalogue's checkout for an empty cluster, and prints a line of JSON for each.
//! `script/check-templates` reads those lines.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;

use flynn_project_file::{Input, catalogue};
use flynn_project_plan::{Cluster, Goal, compare};
use flynn_project_types::{Checkout, Needs, SourceTree};

fn main() -> std::io::Result<()> {
    let folder = std::env::args().nth(1).ok_or_else(|| std::io::Error::other("usage: plan_templates FOLDER"))?;
    let checkout = Checkout::new(folder.as_ref(), BTreeSet::new())?;
    let mut repository = SourceTree::default();
    for folder in catalogue::FOLDERS {
        let entries = checkout.files_in(folder)?.iter().map(|name| format!("{folder}/{name}")).collect();
        checkout.supply(&Needs { entries, ..Needs::default() }, &mut repository)?;
    }

    let cluster = Cluster { domain: "example.com".into(), ..Cluster::default() };
    for (name, template) in catalogue::templates(&repository) {
        let mut reading = flynn_project_file::read(&Input {
            tree: &template.tree,
            files: &[],
            folder: "",
            project: &name,
            domain: &cluster.domain,
            has_tls: true,
            variables: &BTreeMap::new(),
            approved: &BTreeSet::new(),
            seed: [0; 32],
        });

        let mut changes = Vec::new();
        if reading.refusals.is_empty() {
            match Goal::new(&reading, &BTreeMap::new(), &cluster) {
                Ok(goal) => changes = compare(&goal, &Goal::default(), &cluster, false).changes,
                Err(refusal) => reading.refusals.push(refusal),
            }
        }
        let line = serde_json::json!({
            "name": name,
            "files": template.tree.entries,
            "variables": reading.variables,
            "apps": reading.description.apps,
            "refusals": reading.refusals,
            "changes": changes.len(),
        });
        writeln!(std::io::stdout(), "{line}")?;
    }
    Ok(())
}
