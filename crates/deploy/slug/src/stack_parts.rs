//! Notices that a build needs a part of the stack that its job lacks. The receiver then repeats the build with that part.
//!
//! Most needs follow from the buildpack. Others appear only on the way, as when a package compiles C code. For these, the programs
//! of the absent parts are replaced by stand-ins, which record the need and wait until the job ends.

use std::fs::{self, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use flynn_receiver_client::FileError;
use flynn_types::parts::{self, Parts};

use crate::BuildError;
use crate::dirs::BuildDirs;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PROGRAMS_DIR: &str = "/usr/bin";
/// A start script names its programs within this many bytes.
const MAX_SCRIPT_SIZE: u64 = 64 << 10;

/// One line of the file `parts` beside the buildpacks.
#[derive(Clone, Debug)]
struct Part {
    name: String,
    buildpacks: Vec<String>,
    run_programs: Vec<String>,
    build_programs: Vec<String>,
}

/// The parts that this job lacks.
#[derive(Clone, Debug, Default)]
pub(crate) struct AbsentParts(Vec<Part>);

impl AbsentParts {
    pub(crate) fn read(dirs: &BuildDirs, absent: &Parts) -> Result<Self, FileError> {
        if absent.is_empty() {
            return Ok(Self::default());
        }
        let path = dirs.buildpacks.join("parts");
        Ok(Self::parse(&fs::read_to_string(&path).map_err(FileError::at("read", &path))?, absent))
    }

    fn parse(table: &str, absent: &Parts) -> Self {
        let parse_line = |line: &str| {
            let (name, rest) = line.split_once(' ')?;
            let mut columns = rest.split('|').map(|column| column.split_whitespace().map(str::to_owned).collect());
            let (buildpacks, run_programs, build_programs) = (columns.next()?, columns.next()?, columns.next()?);
            Some(Part { name: name.to_owned(), buildpacks, run_programs, build_programs })
        };
        Self(table.lines().filter_map(parse_line).filter(|part| absent.contains(&part.name)).collect())
    }

    pub(crate) fn install_stand_ins(&self, dirs: &BuildDirs) -> Result<(), FileError> {
        for part in &self.0 {
            // The variable `PATH` of the caller may lack the directory of `sleep`.
            let script =
                format!("#!/bin/sh\necho {} >>{}\nexec /bin/sleep infinity\n", part.name, requests(dirs).display());
            for program in part.run_programs.iter().chain(&part.build_programs).filter(|name| !name.contains('/')) {
                let path = Path::new(PROGRAMS_DIR).join(program);
                // Another part may have brought the program as its own dependency.
                if !path.exists() {
                    install_script(&path, &script).map_err(FileError::at("write", &path))?;
                }
            }
        }
        Ok(())
    }

    /// Waits until the build has started a stand-in.
    pub(crate) async fn wait_for_request(&self, dirs: &BuildDirs) -> Parts {
        if self.0.is_empty() {
            return std::future::pending().await;
        }
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let requested = parts::parse(&read_start(&requests(dirs)).replace('\n', ","));
            if let Err(BuildError::NeedsParts(needed)) = self.require(|part| requested.contains(&part.name)) {
                return needed;
            }
        }
    }

    /// The needs of an outside buildpack, and of the packages of an `Aptfile`, are unknown.
    pub(crate) fn require_all(&self) -> Result<(), BuildError> {
        self.require(|_| true)
    }

    /// Takes the names of built-in buildpacks.
    pub(crate) fn require_for_buildpacks(&self, names: &[String]) -> Result<(), BuildError> {
        self.require(|part| part.buildpacks.iter().any(|buildpack| names.contains(buildpack)))
    }

    /// Looks at the commands of the app's processes, and into the scripts of the app that these name.
    pub(crate) fn require_for_commands<'a>(
        &self,
        app: &Path,
        commands: impl Iterator<Item = &'a String>,
    ) -> Result<(), BuildError> {
        let mut lines = Vec::new();
        for command in commands {
            let scripts = words(command).map(|word| read_start(&app.join(word.trim_start_matches("/app/"))));
            for script in scripts.filter(|script| script.starts_with("#!")) {
                // In any other language than the shell's, a word such as `node` is rarely a program.
                let is_shell = script.lines().next().is_some_and(|line| line.contains("sh"));
                let code = script.lines().filter(|line| line.starts_with("#!") || !line.trim_start().starts_with('#'));
                lines.extend(code.take(if is_shell { usize::MAX } else { 1 }).map(str::to_owned));
            }
            lines.push(command.clone());
        }

        let names = lines.iter().flat_map(|line| words(line)).map(|word| word.trim_start_matches("/usr/bin/"));
        let names: Vec<_> = names.collect();
        self.require(|part| part.run_programs.iter().any(|program| names.contains(&program.as_str())))
    }

    fn require(&self, is_needed: impl Fn(&Part) -> bool) -> Result<(), BuildError> {
        let needed: Parts = self.0.iter().filter(|part| is_needed(part)).map(|part| part.name.clone()).collect();
        if needed.is_empty() { Ok(()) } else { Err(BuildError::NeedsParts(needed)) }
    }
}

/// The file to which stand-ins append the names of their parts.
fn requests(dirs: &BuildDirs) -> PathBuf {
    dirs.work.join(".needed-parts")
}

fn install_script(path: &Path, script: &str) -> io::Result<()> {
    let _ = fs::remove_file(path); // a link into the absent part
    fs::write(path, script)?;
    fs::set_permissions(path, Permissions::from_mode(0o755))
}

/// Returns the start of a file, or nothing for what is no regular file.
fn read_start(path: &Path) -> String {
    let mut bytes = Vec::new();
    if path.is_file() {
        let _ = fs::File::open(path).and_then(|file| file.take(MAX_SCRIPT_SIZE).read_to_end(&mut bytes)); // stays empty
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn words(command: &str) -> impl Iterator<Item = &str> {
    command.split(|c: char| c.is_whitespace() || "\"'`;&|()!".contains(c)).filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all_absent() -> AbsentParts {
        AbsentParts::parse(
            include_str!("../../../../buildpacks/parts"),
            &parts::parse("c,go,java,nodejs,php,python,ruby,rust"),
        )
    }

    fn needed(result: Result<(), BuildError>) -> String {
        match result {
            Err(BuildError::NeedsParts(needed)) => parts::to_list(&needed),
            other => other.map(|()| String::new()).unwrap(),
        }
    }

    #[test]
    fn a_buildpack_needs_its_language_and_an_outside_one_needs_all() {
        for (buildpack, expected) in [("static", ""), ("laravel", "php"), ("ruby", "c,ruby")] {
            assert_eq!(needed(all_absent().require_for_buildpacks(&[buildpack.to_owned()])), expected);
        }
        assert_eq!(needed(all_absent().require_all()), "c,go,java,nodejs,php,python,ruby,rust");
    }

    #[test]
    fn a_procfile_that_starts_another_language_gets_it() {
        let app = tempfile::tempdir().unwrap();
        fs::write(app.path().join("start"), "#!/bin/sh\n# Not java.\nexec /usr/bin/php -S :80\n").unwrap();
        fs::write(app.path().join("tool"), "#!/usr/bin/env python3\nfor node in tree: pass\n").unwrap();

        for (command, expected) in [
            ("sh -c 'java -jar app.jar'", "java"),
            ("./start", "php"),
            ("/runner/php web", "php"),
            ("/app/tool && go", "python"),
            ("bin/server --node-id=1", ""),
        ] {
            assert_eq!(needed(all_absent().require_for_commands(app.path(), [command.to_owned()].iter())), expected);
        }
    }
}
