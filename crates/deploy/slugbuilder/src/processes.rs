//! Which processes an app has, as people read it.

use std::path::Path;

use flynn_slugrunner::Declared;

use crate::{BuildError, output};

/// Lines without a meaning that are shown.
const SHOWN_LINES: usize = 5;

/// Reads what the code declares, or else the buildpack, which has `recognised` the code by this name.
pub(crate) fn discover(app: &Path, recognised: &str) -> Result<Declared, BuildError> {
    output::title("Discovering process types");
    let declared = Declared::read(app)?;
    if let (false, Some(line)) = (declared.has_procfile, declared.unread_lines.first()) {
        return Err(BuildError::Procfile(line.clone()));
    }
    for line in declared.unread_lines.iter().take(SHOWN_LINES) {
        output::warning(format_args!("The Procfile's {line} is ignored: it is not of the form `type: command`"));
    }
    if let (false, Some(name)) = (declared.has_procfile, misnamed(app)) {
        output::warning(format_args!("{name} is not read: the name must be Procfile"));
    }
    let types = declared.process_types.keys().cloned().collect::<Vec<_>>().join(", ");
    if declared.has_procfile {
        output::line(format_args!("Procfile declares types -> {types}"));
    } else if types.is_empty() {
        output::line("There are none: add a Procfile with a line such as `web: COMMAND`");
    } else {
        output::line(format_args!("Default process types for {recognised} -> {types}"));
    }
    Ok(declared)
}

/// A file that was meant to be the Procfile: Notepad adds `.txt`.
fn misnamed(app: &Path) -> Option<String> {
    let names = std::fs::read_dir(app).ok()?.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned());
    let is_meant = |name: &String| {
        let lower = name.to_ascii_lowercase();
        name != "Procfile" && lower.strip_suffix(".txt").unwrap_or(&lower) == "procfile"
    };
    names.into_iter().find(is_meant)
}
