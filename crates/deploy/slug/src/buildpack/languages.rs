//! Builds code that may have the files of several languages, and reports each language that is left out.
//!
//! Building every language would break apps that have a `Gemfile` or a `go.mod` only for their developers' tools. So a
//! further buildpack runs only if its hook `bin/needed` finds that the app cannot start without it.

use std::path::Path;

use super::built_in::BuiltIn;
use super::{Buildpack, hook_name, run_detect};
use crate::dirs::{BuildDirs, name};
use crate::hook::Hooks;
use crate::procfile::ProcessConfig;
use crate::stack_parts::AbsentParts;
use crate::{BuildError, output};

/// These buildpacks install nothing, and apps of all languages have their files.
const FALLBACKS: [&str; 2] = ["static", "procfile"];

/// Runs the buildpack that detected the app first, and then the needed ones. Returns the last language that was built.
pub(super) fn build(
    first: Buildpack,
    all: &[BuiltIn],
    dirs: &BuildDirs,
    absent: &AbsentParts,
    hooks: &mut Hooks,
) -> Result<String, BuildError> {
    // The build may generate files of further languages, so detection comes first.
    let others = detect_others(&first, all, dirs, hooks)?;

    if let Err(err) = first.compile_and_release(dirs, hooks) {
        // The files of a framework leave no doubt about the language, so the advice would only mislead.
        if ["Laravel", "Ruby on Rails"].contains(&first.detected.as_str()) {
            return Err(err);
        }
        for other in &others {
            output::warning(format_args!(
                "If this is a {} app rather than {}, add a file .buildpacks with the line {}.",
                other.detected,
                first.detected,
                name(&other.dir)
            ));
        }
        return Err(err);
    }

    let mut built = vec![name(&first.dir)];
    let mut last = first.detected;
    let mut skipped = Vec::new();
    for other in others {
        let other_name = name(&other.dir);
        if other_name == "nodejs" && dirs.app.join(".profile.d/nodejs.sh").exists() {
            // The first buildpack has run this one for the app's assets.
            continue;
        }

        if is_needed(&other, dirs, hooks)? {
            absent.require_for_buildpacks(std::slice::from_ref(&other_name))?;
            output::title(format_args!("{} app detected", other.detected));
            other.compile_and_release(dirs, hooks).inspect_err(|_| {
                output::warning(format_args!("To build only {0}, add a file .buildpacks with the line {0}.", built[0]));
            })?;
            built.push(other_name);
            last = other.detected;
        } else {
            skipped.push(other);
        }
    }

    report_skipped(&skipped, built, dirs);
    Ok(last)
}

/// Returns the buildpacks of other languages that come after `first`, and also detect the app.
fn detect_others(
    first: &Buildpack,
    all: &[BuiltIn],
    dirs: &BuildDirs,
    hooks: &Hooks,
) -> Result<Vec<Buildpack>, BuildError> {
    // Otherwise Node.js would defer to Python, and go unreported.
    let mut hooks = hooks.clone();
    hooks.mark_buildpacks_as_named();

    let mut others = Vec::<Buildpack>::new();
    for built_in in all.iter().skip_while(|built_in| built_in.dir != first.dir).skip(1) {
        let has_laravel = others.iter().chain([first]).any(|buildpack| buildpack.dir.ends_with("laravel"));
        if FALLBACKS.contains(&built_in.name.as_str()) || (built_in.name == "php" && has_laravel) {
            continue;
        }
        if let Some(detected) = run_detect(&built_in.dir, dirs, &hooks)? {
            others.push(Buildpack { dir: built_in.dir.clone(), detected });
        }
    }
    Ok(others)
}

fn is_needed(buildpack: &Buildpack, dirs: &BuildDirs, hooks: &Hooks) -> Result<bool, BuildError> {
    let program = buildpack.dir.join("bin/needed");
    if !program.is_file() {
        return Ok(false);
    }
    let needed = hooks.command(program, [&dirs.app]);
    Ok(hooks.capture(hook_name("needed", &buildpack.dir), needed)?.is_some())
}

/// Prints the content of a `.buildpacks` that builds everything, in an order that leaves the app a server.
fn report_skipped(skipped: &[Buildpack], mut built: Vec<String>, dirs: &BuildDirs) {
    if skipped.is_empty() {
        return;
    }
    // In a list, the Python buildpack no longer builds the assets by itself.
    if built[0] == "python" && dirs.app.join("package.json").exists() {
        built.insert(0, "nodejs".into());
    }

    // Node.js goes first unless it has to set the process types, so that the other language can embed the assets.
    let position = if built == ["nodejs"] && !has_default_server(&dirs.app) { built.len() } else { 0 };
    built.splice(position..position, skipped.iter().map(|buildpack| name(&buildpack.dir)));

    for buildpack in skipped {
        output::warning(format_args!("The code also has files of {}, which were not built.", buildpack.detected));
    }
    output::warning("If the app needs them, add a file .buildpacks with these lines:");
    for line in built {
        output::warning(format_args!("  {line}"));
    }
    output::warning("The buildpacks run in that order, and the last one sets the default process types.");
}

/// Whether the app relies on a buildpack's default process type that does more than serve files.
fn has_default_server(app: &Path) -> bool {
    let Ok(config) = ProcessConfig::read(app) else { return false };
    !config.has_procfile && config.process_types.values().any(|command| !command.starts_with("/runner/static "))
}
