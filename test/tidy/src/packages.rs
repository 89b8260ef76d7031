//! Rules about packages and what they depend on.

use std::collections::BTreeMap;

use crate::repository::{report, root, text, texts};

/// A package of the workspace, from `cargo metadata`.
struct Package {
    name: String,
    /// Relative to the root: `crates/base/types`.
    folder: String,
    /// Names of the workspace's packages it is built from.
    depends_on: Vec<String>,
}

fn packages() -> Vec<Package> {
    let output = std::process::Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--offline", "--format-version", "1"])
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&output.stderr));
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).expect("cargo prints JSON");
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let list = |value: &serde_json::Value| value.as_array().cloned().unwrap_or_default();
    let packages: Vec<_> = list(&metadata["packages"])
        .iter()
        .map(|package| {
            let manifest = text(&package["manifest_path"]);
            let folder = manifest.strip_prefix(&format!("{}/", root().display())).unwrap_or(&manifest);
            let ours = list(&package["dependencies"]).into_iter().filter(|dependency| {
                // A development dependency is no part of what the package is built from.
                dependency["path"].is_string() && dependency["kind"].is_null()
            });
            Package {
                name: text(&package["name"]),
                folder: folder.trim_end_matches("/Cargo.toml").to_owned(),
                depends_on: ours.map(|dependency| text(&dependency["name"])).collect(),
            }
        })
        .collect();
    assert!(packages.len() > 5, "cargo metadata knows the workspace");
    packages
}

/// Position of a folder in the order of layers, lowest first.
fn layer(folder: &str) -> usize {
    let layers = [
        "crates/base/",
        "crates/api/",
        "crates/node/",
        "crates/control/",
        "crates/client/",
        "crates/edge/",
        "crates/data/",
        "crates/deploy/",
    ];
    let above = ["crates/ops/", "bin/", "test/"];
    layers.iter().chain(&above).position(|layer| folder.starts_with(layer)).unwrap_or_else(|| {
        panic!("{folder} is in no layer: see ARCHITECTURE.md, and add a new layer here");
    })
}

#[test]
fn dependencies_point_down() {
    let packages = packages();
    let folders: BTreeMap<_, _> = packages.iter().map(|package| (&package.name, &package.folder)).collect();
    let mut wrong = Vec::new();
    for package in &packages {
        for name in &package.depends_on {
            let to = folders[name];
            if layer(to) > layer(&package.folder) || to.starts_with("bin/") {
                wrong.push(format!("{} uses {to}", package.folder));
            }
        }
    }
    report("no package may use one of a higher layer, or a program:", wrong);
}

#[test]
fn clients_are_made_of_types_and_http() {
    let mut wrong = Vec::new();
    for package in packages() {
        let allowed: &[&str] = match package.name.as_str() {
            "flynn-types" => &[],
            "flynn-http-client" => &["flynn-types", "flynn-tasks", "flynn-tcp"],
            name if name.ends_with("-client") && package.folder.starts_with("crates/api/") => {
                &["flynn-types", "flynn-http-client"]
            }
            _ => continue,
        };
        let others = package.depends_on.iter().filter(|name| !allowed.contains(&name.as_str()));
        wrong.extend(others.map(|name| format!("{} uses {name}", package.name)));
    }
    report("a client depends only on types and http, types on nothing of ours:", wrong);
}

/// Returns the lines that use Unix or Linux interfaces outside of an item or statement with `#[cfg(unix)]`. Relies on rustfmt.
fn unportable_lines(source: &str) -> Vec<&str> {
    let unix_only = ["os::unix", "os::linux", "os::fd", "signal::unix", "rustix::", " nix::", "libc::", "net::Unix"];
    let mut guarded_indent = None;
    let mut found = Vec::new();
    for line in source.lines().take_while(|line| *line != "#[cfg(test)]") {
        let code = line.trim_start();
        let indent = line.len() - code.len();
        match guarded_indent {
            Some(guarded) if indent == guarded && code.ends_with([';', ',', '}']) => guarded_indent = None,
            None if code == "#[cfg(unix)]" || code.starts_with("#[cfg(target_os") => guarded_indent = Some(indent),
            None if unix_only.iter().any(|name| line.contains(name)) => found.push(code),
            _ => {}
        }
    }
    found
}

#[test]
fn a_cfg_attribute_guards_one_item() {
    let source = "#[cfg(unix)]\nfn a() {\n    rustix::a();\n}\nfn b() {\n    rustix::b();\n}\n";
    assert_eq!(unportable_lines(source), ["rustix::b();"]);
}

#[test]
fn the_client_uses_nothing_that_only_linux_has() {
    let packages = packages();
    let mut folders = Vec::new();
    let mut open = vec!["flynn"];
    while let Some(name) = open.pop() {
        let package = packages.iter().find(|package| package.name == name).expect("it is in the workspace");
        folders.push(format!("{}/src/", package.folder));
        open.extend(package.depends_on.iter().map(String::as_str));
    }
    let mut wrong = Vec::new();
    for (file, text) in texts(".rs") {
        if folders.iter().any(|folder| file.starts_with(folder)) {
            wrong.extend(unportable_lines(&text).iter().map(|line| format!("{file}: {line}")));
        }
    }
    report("`flynn` is also built for macOS and Windows; this needs #[cfg(unix)]:", wrong);
}

#[test]
fn no_unit_test_is_switched_off() {
    let sources = texts(".rs");
    let mut wrong = Vec::new();
    for (manifest, _) in manifests().filter(|(_, text)| text.contains("\ntest = false")) {
        let folder = manifest.replace("Cargo.toml", "src/");
        let with_tests = sources.iter().filter(|(file, text)| file.starts_with(&folder) && text.contains("cfg(test)"));
        wrong.extend(with_tests.map(|(file, _)| file.clone()));
    }
    report("these tests never run, because their package has `test = false`:", wrong);
}

#[test]
fn versions_and_features_are_in_one_place() {
    let mut wrong = Vec::new();
    for (file, text) in manifests() {
        let mut section = String::new();
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            if let Some(name) = line.strip_prefix('[') {
                section = name.trim_matches(['[', ']']).to_owned();
            } else if section.ends_with("dependencies") && !line.ends_with(".workspace = true") {
                wrong.push(format!("{file}: {line}"));
            }
        }
        for field in ["version", "edition", "rust-version", "license", "publish"] {
            if !text.contains(&format!("\n{field}.workspace = true")) {
                wrong.push(format!("{file}: lacks {field}.workspace = true"));
            }
        }
        // This package has no code, and tells Cargo that it uses none of its dependencies.
        let has_own_lints = file.starts_with("test/features/");
        if !has_own_lints && !text.contains("[lints]\nworkspace = true") {
            wrong.push(format!("{file}: lacks [lints] workspace = true"));
        }
    }
    report(
        "packages take versions, features and lints from the workspace's Cargo.toml (`name.workspace = true`):",
        wrong,
    );
}

#[test]
fn a_build_of_one_package_gets_the_features_of_all_libraries() {
    let workspace = text("Cargo.toml").expect("Cargo.toml is text");
    let features = text("test/features/Cargo.toml").expect("Cargo.toml is text");
    let section = workspace.lines().skip_while(|line| *line != "[workspace.dependencies]").skip(1);

    let mut missing = Vec::new();
    for line in section.take_while(|line| !line.starts_with('[')) {
        let Some((name, _)) = line.split_once(" = ") else { continue };
        let is_library = !name.starts_with('#') && !name.starts_with("flynn-");
        if is_library && !features.contains(&format!("\n{name}.workspace")) {
            missing.push(name.to_owned());
        }
    }
    report("test/features/Cargo.toml lacks:", missing);
}

#[test]
fn every_dependency_is_used() {
    let sources = texts(".rs");
    let mut unused = Vec::new();
    for (file, manifest) in manifests().filter(|(file, _)| !file.starts_with("test/features/")) {
        let folder = file.trim_end_matches("Cargo.toml");
        let code: String =
            sources.iter().filter(|(path, _)| path.starts_with(folder)).map(|(_, text)| text.as_str()).collect();

        let lines = manifest.lines().skip_while(|line| !line.ends_with("dependencies]"));
        for name in lines.filter_map(|line| line.strip_suffix(".workspace = true")) {
            let library = if name == "md-5" { "md5".to_owned() } else { name.replace('-', "_") };
            if !code.contains(&format!("{library}::")) && !code.contains(&format!("{library} as ")) {
                unused.push(format!("{file}: {name}"));
            }
        }
    }
    report("these dependencies only slow the build down:", unused);
}

#[test]
fn packages_say_what_they_are() {
    let manifests = manifests();
    let without = manifests.filter(|(_, text)| !text.contains("\ndescription = \"")).map(|(file, _)| file);
    report("Cargo.toml without a description:", without.collect());
}

/// The workspace's packages; the fuzz targets are a workspace of their own, and examples are apps of others.
fn manifests() -> impl Iterator<Item = (String, String)> {
    let others = ["test/fuzz/", "examples/"];
    texts("/Cargo.toml").into_iter().filter(move |(file, _)| !others.iter().any(|folder| file.starts_with(folder)))
}
