//! Buildpacks: directories with the hooks `bin/detect`, `bin/compile` and `bin/release`, as Heroku defined them.

mod built_in;
mod fetch;
mod languages;
mod location;

use std::ffi::OsStr;
use std::fs::File;
use std::path::{Path, PathBuf};

use flynn_receiver_client::FileError;
use flynn_types::build::BuildOrder;

use crate::dirs::{BuildDirs, name};
use crate::hook::Hooks;
use crate::stack_parts::AbsentParts;
use crate::{BuildError, output, user};

use built_in::BuiltIn;
use location::Location;

/// A buildpack that detected the app.
#[derive(Clone, Debug)]
struct Buildpack {
    dir: PathBuf,
    /// The name that `bin/detect` printed.
    detected: String,
}

/// Runs the buildpacks and returns the name of the last one, which defines the default process types.
///
/// `BUILDPACK_URL` takes precedence, then the list in `.buildpacks`, then the first built-in buildpack that detects the
/// app, with any other language that the app needs.
pub(crate) fn run(
    order: &BuildOrder,
    dirs: &BuildDirs,
    absent: &AbsentParts,
    hooks: &mut Hooks,
) -> Result<String, BuildError> {
    let built_in = BuiltIn::list(&dirs.buildpacks)?;
    let named = if order.buildpack_url.is_empty() {
        read_buildpacks_file(&dirs.app)?
    } else {
        vec![order.buildpack_url.trim().to_owned()]
    };
    require_parts_of_named(&named, &built_in, dirs, absent)?;

    // Apps from Heroku may name a buildpack of their own for this file.
    if dirs.app.join("Aptfile").is_file() && !named.iter().any(|name| name.contains("apt")) {
        Buildpack { dir: dirs.buildpacks.join("apt"), detected: String::new() }.compile_and_release(dirs, hooks)?;
    }

    let mut last = String::new();
    if named.is_empty()
        && let Some(found) = built_in::choose(&built_in, dirs, absent, hooks)?
    {
        last = languages::build(found, &built_in, dirs, absent, hooks)?;
    }
    hooks.mark_buildpacks_as_named();
    for (index, url) in named.iter().enumerate() {
        let dir = match Location::parse(url, &built_in)? {
            Location::BuiltIn(dir) => dir,
            Location::Remote(source) => fetch::fetch(&source, order, &dirs.fetched().join(index.to_string()), hooks)?,
        };
        let detected = run_detect(&dir, dirs, hooks)?;
        let detected = detected.ok_or_else(|| BuildError::DetectFailed { name: location::without_secrets(url) })?;
        output::title(format_args!("{detected} app detected"));
        last.clone_from(&detected);
        Buildpack { dir, detected }.compile_and_release(dirs, hooks)?;
    }
    Ok(last)
}

fn require_parts_of_named(
    named: &[String],
    built_in: &[BuiltIn],
    dirs: &BuildDirs,
    absent: &AbsentParts,
) -> Result<(), BuildError> {
    if dirs.app.join("Aptfile").is_file() {
        absent.require_all()?;
    }

    let mut names = Vec::new();
    for url in named {
        match Location::parse(url, built_in)? {
            Location::BuiltIn(dir) => names.push(name(&dir)),
            Location::Remote(_) => absent.require_all()?,
        }
    }
    absent.require_for_buildpacks(&names)
}

/// Reads `.buildpacks`, which has one buildpack per line.
fn read_buildpacks_file(app: &Path) -> Result<Vec<String>, BuildError> {
    let path = app.join(".buildpacks");
    match std::fs::read_to_string(&path) {
        Ok(text) => Ok(text
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .map(str::to_owned)
            .collect()),
        Err(err) if err.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(err) => Err(FileError::at("read", &path)(err).into()),
    }
}

/// Runs `bin/detect`. Returns the name that it prints, or `None` if the buildpack does not apply.
fn run_detect(dir: &Path, dirs: &BuildDirs, hooks: &Hooks) -> Result<Option<String>, BuildError> {
    let detect = hooks.command(dir.join("bin/detect"), [&dirs.app]);
    let stdout = hooks.capture(hook_name("detect", dir), detect)?;
    Ok(stdout.map(|text| {
        let text = String::from_utf8_lossy(&text).trim().to_owned();
        if text.is_empty() { name(dir) } else { text }
    }))
}

fn hook_name(hook: &str, dir: &Path) -> String {
    format!("bin/{hook} of the buildpack {}", name(dir))
}

impl Buildpack {
    fn compile_and_release(&self, dirs: &BuildDirs, hooks: &mut Hooks) -> Result<(), BuildError> {
        let cache = dirs.cache();
        let env = dirs.env();
        let arguments = [&dirs.app, &cache, &env].map(OsStr::new);
        let compile = hooks.command(self.dir.join("bin/compile"), arguments);
        hooks.run(hook_name("compile", &self.dir), compile, None)?;
        let export = self.dir.join("export");
        if export.is_file() {
            hooks.export(export);
        }
        self.release(dirs, hooks)
    }

    /// Saves the output of `bin/release` to `.release`, which `/runner/init` reads.
    fn release(&self, dirs: &BuildDirs, hooks: &Hooks) -> Result<(), BuildError> {
        let path = dirs.app.join(".release");
        // Recreate the file, because the app or an earlier buildpack may have put a symlink there.
        let _ = std::fs::remove_file(&path);
        let file = File::create_new(&path).map_err(FileError::at("write", &path))?;
        user::chown(&path).map_err(FileError::at("write", &path))?;
        let program = self.dir.join("bin/release");
        if !program.is_file() {
            return Ok(());
        }
        let release = hooks.command(program, [&dirs.app, &dirs.cache()]);
        hooks.run(hook_name("release", &self.dir), release, Some(file))
    }
}
