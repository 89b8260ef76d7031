//! The rules that keep the controller in layers: between its crates, and between the modules of each.

use std::collections::{BTreeMap, BTreeSet};

use crate::repository::{report, text, texts};

/// The crates below `crates/control`, lowest layer first. A crate uses only those of lower layers.
const LAYERS: [&[&str]; 10] = [
    &["database"],
    &["background", "operations", "store"],
    &["core"],
    &["endpoints"],
    &["builds", "dns-zones", "instances", "monitoring", "notifications", "promotions", "scaling"],
    &["backups", "people"],
    &["moves", "projects"],
    &["previews"],
    &["controller"],
    &["scheduler", "worker"],
];

/// These are older than the rule about modules.
const UNCHECKED_CRATES: [&str; 3] = ["database", "scheduler", "worker"];

/// A path from the root of a crate, such as `["routes", "rules"]`.
type Path = Vec<String>;

/// The code of each module of one crate, without comments and tests.
struct Crate(BTreeMap<Path, String>);

fn split(path: &str) -> Path {
    path.split("::").map(str::to_owned).collect()
}

/// Turns `a::{b, c::{self, d as e}}` into `a::b`, `a::c` and `a::c::d`, each with the name that it gets.
fn flatten(tree: &str) -> Vec<(Path, String)> {
    let Some((prefix, list)) = tree.split_once('{') else {
        let (path, alias) = tree.trim().split_once(" as ").unwrap_or((tree.trim(), ""));
        let path = split(path.trim_end_matches("::self"));
        let name = if alias.is_empty() { path[path.len() - 1].clone() } else { alias.to_owned() };
        return vec![(path, name)];
    };

    let mut depth = 0;
    let parts = list[..list.rfind('}').unwrap_or(list.len())].split(|letter| {
        depth += i32::from(letter == '{') - i32::from(letter == '}');
        letter == ',' && depth == 0
    });

    let mut leaves = Vec::new();
    for part in parts.map(str::trim).filter(|part| !part.is_empty()) {
        leaves.extend(flatten(&format!("{}{part}", prefix.trim())));
    }
    leaves
}

/// A `use` statement with one path.
struct Import {
    path: Path,
    name: String,
    is_reexport: bool,
}

/// Returns the imports of a module, and the rest of its code.
fn imports(code: &str) -> (Vec<Import>, String) {
    let mut imports = Vec::new();
    let mut rest = String::new();
    let mut lines = code.lines();
    while let Some(line) = lines.next() {
        let is_reexport = line.starts_with("pub") && line.split(' ').nth(1) == Some("use");
        let Some((_, start)) = line.split_once("use ").filter(|_| is_reexport || line.trim().starts_with("use "))
        else {
            rest += line;
            rest.push('\n');
            continue;
        };

        let mut tree = start.to_owned();
        while !tree.ends_with(';') {
            tree += lines.next().unwrap_or(";");
        }
        for (path, name) in flatten(tree.trim_end_matches(';')) {
            imports.push(Import { path, name, is_reexport });
        }
    }
    (imports, rest)
}

impl Crate {
    /// Takes the name of each file below `src`, with its content.
    fn parse<'a>(files: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let mut modules = BTreeMap::new();
        for (file, source) in files.into_iter().filter(|(file, _)| !file.ends_with("tests.rs")) {
            let parts = file.trim_end_matches(".rs").split('/').filter(|part| !["lib", "mod"].contains(part));
            let lines = source.lines().take_while(|line| *line != "#[cfg(test)]");
            let code: Vec<_> = lines.filter(|line| !line.trim().starts_with("//")).collect();
            modules.insert(parts.map(str::to_owned).collect(), code.join("\n"));
        }
        Self(modules)
    }

    /// Returns the module that defines what `path` names in the module `from`, or `None` if that is outside of the crate.
    fn resolve(&self, from: &[String], path: &[String]) -> Option<Path> {
        let mut module = from.to_vec();
        for (position, segment) in path.iter().enumerate() {
            let child = [&module[..], std::slice::from_ref(segment)].concat();
            match segment.as_str() {
                "crate" => module.clear(),
                "super" => drop(module.pop()),
                "self" => {}
                _ if self.0.contains_key(&child) => module = child,
                _ => {
                    // The name is imported, or re-exported from the module that really has it.
                    let import = imports(&self.0[&module]).0.into_iter().find(|import| import.name == *segment);
                    return match import {
                        // An outside crate, or its item of the same name, as in `use async_trait::async_trait`.
                        Some(import) if import.path.len() == 1 || import.path[0] == import.name => None,
                        Some(import) => self.resolve(&module, &[&import.path[..], &path[position + 1..]].concat()),
                        None => (position > 0).then_some(module),
                    };
                }
            }
        }
        Some(module)
    }

    /// Returns which module uses which. A use between two folders counts for those folders, so that they form no circle either.
    fn uses(&self) -> BTreeMap<Path, BTreeSet<Path>> {
        let mut uses = BTreeMap::<Path, BTreeSet<Path>>::new();
        for (module, code) in &self.0 {
            let (imports, rest) = imports(code);
            let imported = imports.into_iter().filter(|import| !import.is_reexport).map(|import| import.path);
            let words = rest.split(|letter: char| !letter.is_alphanumeric() && !"_:".contains(letter));
            let written: BTreeSet<_> = words.filter(|word| word.contains("::")).map(split).collect();

            for path in imported.chain(written) {
                let Some(target) = self.resolve(module, &path).filter(|target| target != module) else { continue };
                let shared = module.iter().zip(&target).take_while(|(one, other)| one == other).count();
                let user = module.iter().take(shared + 1).cloned().collect();
                uses.entry(user).or_default().insert(target.into_iter().take(shared + 1).collect());
            }
        }
        uses
    }

    /// Returns each use that is part of a circle.
    fn circles(&self) -> Vec<String> {
        let uses = self.uses();
        let mut circles = Vec::new();
        for (user, targets) in &uses {
            for target in targets.iter().filter(|target| is_reachable(&uses, target, user)) {
                circles.push(format!("{} uses {}", display(user), display(target)));
            }
        }
        circles
    }
}

fn display(module: &Path) -> String {
    if module.is_empty() { "the root".to_owned() } else { module.join("::") }
}

fn is_reachable(uses: &BTreeMap<Path, BTreeSet<Path>>, from: &Path, to: &Path) -> bool {
    let mut visited = BTreeSet::new();
    let mut open = vec![from];
    while let Some(module) = open.pop() {
        if visited.insert(module) {
            open.extend(uses.get(module).into_iter().flatten());
        }
    }
    visited.contains(to)
}

fn layer(name: &str) -> Option<usize> {
    LAYERS.iter().position(|layer| layer.contains(&name))
}

#[test]
fn the_crates_of_the_controller_use_only_lower_ones() {
    let mut wrong = Vec::new();
    for (file, _) in texts("/Cargo.toml") {
        let Some(name) = file.strip_prefix("crates/control/").and_then(|rest| rest.split('/').next()) else { continue };
        let Some(own_layer) = layer(name) else {
            wrong.push(format!("{name} is in no layer"));
            continue;
        };

        // Tests may start the whole controller.
        let manifest = text(&file).expect("a manifest is text");
        for line in manifest.lines().take_while(|line| *line != "[dev-dependencies]") {
            let used = line.strip_prefix("flynn-").and_then(|rest| rest.strip_suffix(".workspace = true"));
            if let Some(used) = used.filter(|used| layer(used) >= Some(own_layer)) {
                wrong.push(format!("{name} uses {used}"));
            }
        }
    }
    report("see LAYERS in test/tidy/src/modules.rs; move what both crates need into a lower one:", wrong);
}

#[test]
fn the_modules_of_the_controller_form_no_circle() {
    let sources = texts(".rs");
    let mut wrong = Vec::new();
    for name in LAYERS.concat().into_iter().filter(|name| !UNCHECKED_CRATES.contains(name)) {
        let folder = format!("crates/control/{name}/src/");
        let files = sources.iter().filter_map(|(file, source)| Some((file.strip_prefix(&folder)?, source.as_str())));
        wrong.extend(Crate::parse(files).circles().iter().map(|circle| format!("{folder}: {circle}")));
    }
    report("these uses form a circle; move what both sides need into a module of its own:", wrong);
}

#[test]
fn a_circle_is_found_through_reexports_and_folders() {
    let files = [
        ("lib.rs", "pub use state::State;"),
        ("state.rs", "fn new() { crate::apps::names::seed() }"),
        ("apps.rs", "use crate::{\n    State,\n    error::{self, Error as Failure},\n};"),
        ("apps/names.rs", "// crate::apps::create()"),
        ("error.rs", "use std::fmt;\n#[cfg(test)]\nmod tests { use crate::apps; }"),
    ];
    assert_eq!(Crate::parse(files).circles(), ["apps uses state", "state uses apps"]);
}

#[test]
fn a_child_may_not_use_the_parent_that_uses_it() {
    let files = [("lib.rs", ""), ("job/mod.rs", "fn all() { run::start() }"), ("job/run.rs", "use super::find;")];
    assert_eq!(Crate::parse(files).circles(), ["job uses job::run", "job::run uses job"]);
}
