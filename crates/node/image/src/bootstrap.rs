//! Installs a whole Debian from the recipe's archive, with `mmdebstrap`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

use crate::apt::{self, Sources};
use crate::command::{CommandError, Tool};
use crate::recipe::Bootstrap;

/// The timestamp in the layer and for maintainer scripts: 2000-01-01. In `/etc/shadow`, 0 would force a password
/// change.
const EPOCH: &str = "946684800";

/// Why a Debian layer cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error("{operation} {}", path.display())]
    Io {
        operation: &'static str,
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    #[error("the archive changed while the layer was built: build again")]
    Changed,
}

/// Package names with their versions.
pub(crate) type Versions = BTreeMap<String, String>;

/// One bootstrap on this machine.
pub(crate) struct Debian<'a> {
    recipe: &'a Bootstrap,
    sources: &'a Sources,
    /// Must exist.
    work_dir: PathBuf,
}

impl<'a> Debian<'a> {
    pub(crate) fn new(recipe: &'a Bootstrap, sources: &'a Sources, work_dir: PathBuf) -> Self {
        Self { recipe, sources, work_dir }
    }

    /// Returns the versions that would be installed now. Needs the network.
    pub(crate) fn resolve(&self) -> Result<Versions, BootstrapError> {
        let dir = self.temporary_dir()?;
        let tool = self.mmdebstrap(&["--simulate".into(), "--verbose".into()], "/dev/null", dir.path())?;
        Ok(installs(&tool.stderr_text()?))
    }

    /// Installs into a tar file. `versions` comes from [`Self::resolve`].
    pub(crate) fn install(&self, versions: &Versions, tar: &Path) -> Result<(), BootstrapError> {
        let dir = self.temporary_dir()?;
        let script = dir.path().join("clean");
        let listing = dir.path().join("packages");
        std::fs::write(&script, clean_script(&self.recipe.remove, &self.recipe.empty)).map_err(io("write", &script))?;
        let quoted = |path: &Path| format!("'{}'", path.display().to_string().replace('\'', r"'\''"));
        let list = format!(
            "dpkg-query --admindir=\"$1/var/lib/dpkg\" -W -f '${{Package}} ${{Version}}\\n' > {}",
            quoted(&listing)
        );
        let options = [
            "--format=tar".to_owned(),
            format!("--customize-hook={list}"),
            // The way to the mirror differs between machines.
            r#"--customize-hook=rm -f "$1"/etc/apt/apt.conf.d/99mmdebstrap "$1"/etc/apt/sources.list.d/*"#.to_owned(),
            format!("--customize-hook=sh {} \"$1\"", quoted(&script)),
        ];
        self.mmdebstrap(&options, &tar.to_string_lossy(), dir.path())?.output()?;

        let listing = std::fs::read_to_string(&listing).map_err(io("read", &listing))?;
        if parse_listing(&listing) == *versions { Ok(()) } else { Err(BootstrapError::Changed) }
    }

    fn temporary_dir(&self) -> Result<tempfile::TempDir, BootstrapError> {
        let dir = tempfile::Builder::new().prefix("bootstrap-").tempdir_in(&self.work_dir);
        dir.map_err(io("create a directory in", &self.work_dir))
    }

    /// `dir` gets the file with the sources.
    fn mmdebstrap(&self, options: &[String], target: &str, dir: &Path) -> Result<Tool, BootstrapError> {
        let packages: Vec<_> = self.recipe.all_packages().collect();
        Ok(Tool::new("mmdebstrap", "mmdebstrap")
            .with(|c| {
                c.env("SOURCE_DATE_EPOCH", EPOCH).env("DEBIAN_FRONTEND", "noninteractive");
            })
            .args(["--mode=auto".to_owned(), format!("--variant={}", self.recipe.variant)])
            .args(apt::network_settings()?.iter().map(|setting| format!("--aptopt={setting}")))
            .args((!packages.is_empty()).then(|| format!("--include={}", packages.join(","))))
            .args(options)
            .args([&self.sources.suite, target])
            .args([self.sources.write(dir).map_err(io("write to", dir))?]))
    }
}

fn io(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> BootstrapError {
    let path = path.to_owned();
    move |err| BootstrapError::Io { operation, path, err }
}

/// Packages in the `Inst name (version …)` lines of a simulated installation.
fn installs(text: &str) -> Versions {
    let parse = |line: &str| {
        let (name, rest) = line.strip_prefix("Inst ")?.split_once(' ')?;
        let version = rest.split_once('(')?.1.split_whitespace().next()?;
        Some((name.to_owned(), version.to_owned()))
    };
    text.lines().filter_map(parse).collect()
}

fn parse_listing(text: &str) -> Versions {
    text.lines().filter_map(|line| line.split_once(' ')).map(|(n, v)| (n.to_owned(), v.to_owned())).collect()
}

/// Returns a script that removes and empties paths below `$1`. Recipe validation allows no shell syntax except globs.
pub(crate) fn clean_script(remove: &[String], empty: &[String]) -> String {
    let mut script = String::from("set -eu\ncd \"$1\"\n");
    for path in remove {
        let _ = writeln!(script, "rm -rf -- .{path}");
    }
    for path in empty {
        let _ = writeln!(script, "rm -rf -- .{path}\n: > .{path}");
    }
    script
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_of_a_simulation_gives_names_and_versions() {
        let text = "I: x\nInst libc6 (2.36-9+deb12u14 Debian:12.15/oldstable [amd64]) []\nConf libc6 (2 x)\n\
                    Inst tar [1.0] (1.34 Debian:12 [amd64])\n";
        let expected = [("libc6", "2.36-9+deb12u14"), ("tar", "1.34")];
        assert_eq!(installs(text), expected.map(|(n, v)| (n.to_owned(), v.to_owned())).into());
    }
}
