//! Our own programs, with the shared libraries that they were built against. The C library of an image may be older
//! than that of the machine, and could not run them.

use std::path::{Path, PathBuf};

use crate::command::{CommandError, Tool};

/// The libraries' directory in the image.
const LIBRARY_DIR: &str = "/usr/lib/flynn";

/// Returns a program's libraries and loader, each with its path in the image.
pub(crate) fn libraries(program: &Path) -> Result<Vec<(String, PathBuf)>, CommandError> {
    let listing = Tool::new("ldd", "libc-bin").args([program]).text()?;
    let paths = listing.lines().filter_map(|line| line.split_whitespace().find(|word| word.starts_with('/')));
    Ok(paths.map(|path| (path_in_image(path), PathBuf::from(path))).collect())
}

/// Writes a copy of a program that uses those libraries.
pub(crate) fn relocate(program: &Path, to: &Path) -> Result<(), CommandError> {
    let patchelf = || Tool::new("patchelf", "patchelf");
    let loader = path_in_image(patchelf().args(["--print-interpreter"]).args([program]).text()?.trim());
    let options = ["--set-interpreter", &loader, "--set-rpath", LIBRARY_DIR, "--output"];
    patchelf().args(options).args([to, program]).output().map(drop)
}

fn path_in_image(library: &str) -> String {
    format!("{LIBRARY_DIR}/{}", library.rsplit('/').next().unwrap_or_default())
}
