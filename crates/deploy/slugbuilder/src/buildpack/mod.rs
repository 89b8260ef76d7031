//! Buildpacks: folders with the hooks `bin/detect`, `bin/compile` and `bin/release`, as Heroku defined them.

mod built_in;
mod fetch;
mod location;

use std::ffi::OsStr;
use std::fs::File;
use std::path::{Path, PathBuf};

use flynn_receiver_client::FileError;
use flynn_types::build::BuildOrder;

use crate::folders::{Folders, name};
use crate::hook::Hooks;
use crate::{BuildError, output, user};

use built_in::BuiltIn;
use location::Location;

/// A buildpack that works on this code.
#[derive(Clone, Debug)]
struct Buildpack {
    folder: PathBuf,
    /// What it calls the code.
    recognised: String,
}

/// Lets buildpacks work on the code, and gives the name of the last one, whose word on process types counts.
///
/// Which ones: what `BUILDPACK_URL` names; else all that the file `.buildpacks` names, in their order; else the first
/// built-in one that recognises the code.
pub(crate) fn run(order: &BuildOrder, folders: &Folders, hooks: &mut Hooks) -> Result<String, BuildError> {
    let built_in = BuiltIn::list(&folders.buildpacks)?;
    let named = if order.buildpack_url.is_empty() {
        listed(&folders.app)?
    } else {
        vec![order.buildpack_url.trim().to_owned()]
    };
    let mut last = String::new();
    if named.is_empty() {
        let found = built_in::choose(&built_in, folders, hooks)?;
        last.clone_from(&found.recognised);
        found.work(folders, hooks)?;
    }
    for (index, url) in named.iter().enumerate() {
        let folder = match Location::parse(url, &built_in)? {
            Location::BuiltIn(folder) => folder,
            Location::Elsewhere(source) => {
                fetch::fetch(&source, order, &folders.fetched().join(index.to_string()), hooks)?
            }
        };
        let recognised = recognise(&folder, folders, hooks)?;
        let recognised = recognised.ok_or_else(|| BuildError::Refused { name: url.clone() })?;
        output::title(format_args!("{recognised} app detected"));
        last.clone_from(&recognised);
        Buildpack { folder, recognised }.work(folders, hooks)?;
    }
    Ok(last)
}

/// The buildpacks that the code itself asks for, one a line.
fn listed(app: &Path) -> Result<Vec<String>, BuildError> {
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

/// What a buildpack calls the code, if it is one for it.
fn recognise(folder: &Path, folders: &Folders, hooks: &Hooks) -> Result<Option<String>, BuildError> {
    let detect = hooks.command(folder.join("bin/detect"), [&folders.app]);
    let answer = hooks.answer(hook_name("detect", folder), detect)?;
    Ok(answer.map(|text| {
        let text = String::from_utf8_lossy(&text).trim().to_owned();
        if text.is_empty() { name(folder) } else { text }
    }))
}

fn hook_name(hook: &str, folder: &Path) -> String {
    format!("bin/{hook} of the buildpack {}", name(folder))
}

impl Buildpack {
    fn work(&self, folders: &Folders, hooks: &mut Hooks) -> Result<(), BuildError> {
        let (cache, env) = (folders.cache(), folders.env());
        let arguments = [&folders.app, &cache, &env].map(OsStr::new);
        let compile = hooks.command(self.folder.join("bin/compile"), arguments);
        hooks.show(hook_name("compile", &self.folder), compile, None)?;
        let export = self.folder.join("export");
        if export.is_file() {
            hooks.export(export);
        }
        self.release(folders, hooks)
    }

    /// Keeps what the buildpack says about processes and variables, for [`flynn_slugrunner`].
    fn release(&self, folders: &Folders, hooks: &Hooks) -> Result<(), BuildError> {
        let path = folders.app.join(".release");
        // Made anew: what the code or an earlier buildpack put there may be a link.
        let _ = std::fs::remove_file(&path);
        let file = File::create_new(&path).map_err(FileError::at("write", &path))?;
        user::own(&path).map_err(FileError::at("write", &path))?;
        let program = self.folder.join("bin/release");
        if !program.is_file() {
            return Ok(());
        }
        let release = hooks.command(program, [&folders.app, &folders.cache()]);
        hooks.show(hook_name("release", &self.folder), release, Some(file))
    }
}
