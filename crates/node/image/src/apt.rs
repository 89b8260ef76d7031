//! apt's configuration for a recipe's archive. Of the machine's own, only the way to the network is used.

use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

use crate::command::{CommandError, Tool};
use crate::recipe::Archive;

/// Settings of the machine's apt without which a mirror may not be reachable or readable.
const NETWORK_SETTINGS: [&str; 4] =
    ["Acquire::http::Proxy", "Acquire::https::Proxy", "Acquire::Check-Valid-Until", "Acquire::Check-Date"];

/// An archive with its signing key.
#[derive(Clone, Debug)]
pub(crate) struct Sources {
    pub(crate) suite: String,
    /// In the deb822 format of sources.list(5).
    pub(crate) text: String,
}

impl Sources {
    /// `key` is ASCII-armored. It is embedded, because apt verifies as a user who may not read our directories.
    pub(crate) fn new(archive: &Archive, key: &str) -> Self {
        let Archive { suite, mirror, security_mirror, .. } = archive;
        let suites = [(mirror, format!("{suite} {suite}-updates")), (security_mirror, format!("{suite}-security"))];
        let mut text = String::new();
        for (url, suites) in suites {
            let _ = writeln!(text, "Types: deb\nURIs: {url}\nSuites: {suites}\nComponents: main\nSigned-By:");
            for line in key.lines() {
                let _ = writeln!(text, " {}", if line.is_empty() { "." } else { line });
            }
            text.push('\n');
        }
        Self { suite: suite.clone(), text }
    }

    /// Writes the sources into `dir`, and returns the file.
    pub(crate) fn write(&self, dir: &Path) -> io::Result<PathBuf> {
        let path = dir.join("archive.sources");
        std::fs::write(&path, &self.text)?;
        Ok(path)
    }

    /// Makes `dir` the whole state of an apt that knows only these sources, and returns its configuration file.
    pub(crate) fn configure(&self, dir: &Path, settings: &[String]) -> io::Result<PathBuf> {
        let parts = ["etc/apt/apt.conf.d", "etc/apt/preferences.d", "etc/apt/sources.list.d"];
        for part in parts.iter().chain(&["var/cache/apt/archives/partial", "var/lib/apt/lists/partial"]) {
            std::fs::create_dir_all(dir.join(part))?;
        }
        self.write(&dir.join("etc/apt/sources.list.d"))?;
        let mut text = format!("Dir \"{}\";\n", dir.display());
        let own = ["Dir::State::status \"/dev/null\"", "APT::Sandbox::User \"root\"", "Acquire::Languages \"none\""];
        for setting in own.into_iter().chain(settings.iter().map(String::as_str)) {
            let _ = writeln!(text, "{setting};");
        }
        let path = dir.join("apt.conf");
        std::fs::write(&path, text)?;
        Ok(path)
    }
}

/// Returns the machine's proxies and the like, as lines of apt.conf(5) without the semicolon.
pub(crate) fn network_settings() -> Result<Vec<String>, CommandError> {
    Ok(settings(&Tool::new("apt-config", "apt").args(["dump"]).text()?))
}

fn settings(dump: &str) -> Vec<String> {
    dump.lines()
        .filter(|line| {
            line.split_once(' ').is_some_and(|(name, value)| NETWORK_SETTINGS.contains(&name) && value != "\"\";")
        })
        .map(|line| line.trim_end_matches(';').to_owned())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_settings_for_reaching_the_sources_are_taken() {
        let dump = "APT::Architecture \"amd64\";\nAcquire::http::Proxy \"http://p:1/\";\nAcquire::https::Proxy \"\";\n\
                    Acquire::Check-Date \"false\";\n";
        assert_eq!(settings(dump), ["Acquire::http::Proxy \"http://p:1/\"", "Acquire::Check-Date \"false\""]);
    }
}
