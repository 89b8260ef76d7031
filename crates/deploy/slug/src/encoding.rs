//! Converts configuration files and scripts from the encodings and line endings of Windows editors.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use flynn_receiver_client::FileError;

use crate::procfile::parse_procfile;
use crate::{BuildError, output};

/// In the app's root. The tools that read other files handle encodings themselves.
const FILES: [&str; 19] = [
    "Aptfile",
    "Procfile",
    ".buildpacks",
    ".slugignore",
    ".profile",
    "Staticfile",
    "runtime.txt",
    ".python-version",
    ".node-version",
    ".nvmrc",
    ".ruby-version",
    ".npmrc",
    "package.json",
    "go.mod",
    "go.work",
    "system.properties",
    "composer.json",
    "pyproject.toml",
    "Pipfile",
];
/// The scripts that builds and jobs start, besides those in the Procfile.
const SCRIPTS: [&str; 2] = ["gradlew", "mvnw"];
const SCRIPT_DIRS: [&str; 2] = [".profile.d", "bin"];
const MAX_FILE_SIZE: u64 = 1 << 20;

/// Rewrites configuration files and scripts as plain UTF-8, and makes the scripts executable, which git on Windows does
/// not.
pub(crate) fn normalize(app: &Path) -> Result<(), BuildError> {
    let app = &app.canonicalize().map_err(FileError::at("find", app))?;
    for name in FILES {
        let Some(path) = resolve(app, Path::new(name)) else { continue };
        let bytes = read(&path)?.ok_or(BuildError::TooLarge(name))?;
        let text = flynn_text::decode(&bytes).map_err(|err| BuildError::NotText { path: name.into(), err })?;
        rewrite(app, &path, &bytes, &text)?;
    }
    for path in script_candidates(app).iter().filter_map(|name| resolve(app, name)) {
        // Programs and self-extracting archives are large, or not text.
        let Some(bytes) = read(&path)? else { continue };
        let Ok(text) = flynn_text::decode(&bytes) else { continue };
        let has_shebang = text.starts_with("#!");
        // A script whose first line is intact works as it is, and may need its other bytes.
        let first_line = text.split_inclusive('\n').next().unwrap_or_default();
        if (has_shebang || path.extension().is_some_and(|it| it == "sh")) && !bytes.starts_with(first_line.as_bytes()) {
            rewrite(app, &path, &bytes, &text)?;
        }
        if has_shebang {
            std::fs::set_permissions(&path, Permissions::from_mode(0o755)).map_err(FileError::at("change", &path))?;
        }
    }
    Ok(())
}

/// Returns the paths that may be scripts: the usual ones, and every word of the Procfile's commands.
fn script_candidates(app: &Path) -> Vec<PathBuf> {
    let procfile = resolve(app, Path::new("Procfile")).and_then(|path| std::fs::read_to_string(path).ok());
    let (commands, _) = parse_procfile(&procfile.unwrap_or_default());
    let words = commands.values().flat_map(|command| command.split([' ', ';', '&', '|', '"', '\'']));
    let listed = SCRIPT_DIRS.iter().flat_map(|dir| std::fs::read_dir(app.join(dir)).into_iter().flatten().flatten());
    words.chain(SCRIPTS).map(PathBuf::from).chain(listed.map(|entry| entry.path())).collect()
}

/// Returns the file behind a name if it is inside the app. This code runs as root, and symlinks may point anywhere.
fn resolve(app: &Path, name: &Path) -> Option<PathBuf> {
    app.join(name).canonicalize().ok().filter(|path| path.starts_with(app) && path.is_file())
}

/// Returns `None` for a file above the size limit.
fn read(path: &Path) -> Result<Option<Vec<u8>>, FileError> {
    let size = path.metadata().map_err(FileError::at("inspect", path))?.len();
    (size <= MAX_FILE_SIZE).then(|| std::fs::read(path)).transpose().map_err(FileError::at("read", path))
}

fn rewrite(app: &Path, path: &Path, bytes: &[u8], text: &str) -> Result<(), FileError> {
    if text.as_bytes() != bytes {
        std::fs::write(path, text).map_err(FileError::at("write", path))?;
        let name = path.strip_prefix(app).unwrap_or(path).display();
        output::line(format_args!("{name} is read as UTF-8 with Unix line ends"));
    }
    Ok(())
}
