//! Discovers and prints an app's process types.

use std::path::Path;

use crate::procfile::ProcessConfig;
use crate::{BuildError, output};

/// Limits the warnings about invalid Procfile lines.
const SHOWN_LINES: usize = 5;

/// Reads the process types from the Procfile, or else from the defaults of the `detected` buildpack.
pub(crate) fn discover(app: &Path, detected: &str) -> Result<ProcessConfig, BuildError> {
    output::title("Discovering process types");
    let process_config = ProcessConfig::read(app)?;
    if let (false, Some(line)) = (process_config.has_procfile, process_config.invalid_lines.first()) {
        return Err(BuildError::Procfile(line.clone()));
    }
    for line in process_config.invalid_lines.iter().take(SHOWN_LINES) {
        output::warning(format_args!("The Procfile's {line} is ignored: it is not of the form `type: command`"));
    }
    if let (false, Some(name)) = (process_config.has_procfile, misnamed(app)) {
        output::warning(format_args!("{name} is not read: the name must be Procfile"));
    }
    let types = process_config.process_types.keys().cloned().collect::<Vec<_>>().join(", ");
    if process_config.has_procfile {
        output::line(format_args!("Procfile declares types -> {types}"));
    } else if types.is_empty() {
        output::line("There are none: add a Procfile with a line such as `web: COMMAND`");
    } else {
        output::line(format_args!("Default process types for {detected} -> {types}"));
    }
    Ok(process_config)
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
