//! Tracks the image configuration and the variables across a stage's steps. Pure.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use crate::image::tcp_ports;
use crate::variables::{expand, expand_text};
use crate::{Command, Document, Image, Instruction};

/// Commands receive these build arguments without an `ARG`.
const PREDEFINED: [&str; 10] = [
    "HTTP_PROXY",
    "http_proxy",
    "HTTPS_PROXY",
    "https_proxy",
    "FTP_PROXY",
    "ftp_proxy",
    "NO_PROXY",
    "no_proxy",
    "ALL_PROXY",
    "all_proxy",
];

/// The state of a stage, except for its files.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) image: Image,
    /// The app's environment variables.
    pub(crate) build_args: BTreeMap<String, String>,
    globals: BTreeMap<String, String>,
    /// Whether this stage set `CMD`. A new `ENTRYPOINT` clears an inherited one.
    has_command: bool,
}

impl Settings {
    /// Returns the state before the first step.
    pub(crate) fn new(base: Image, build_args: BTreeMap<String, String>, globals: BTreeMap<String, String>) -> Self {
        // The base's triggers became steps of this stage and are not inherited.
        let image = Image { on_build: Vec::new(), ..base };
        Self { image, build_args, globals, has_command: false }
    }

    /// Applies a step's effect on the configuration.
    pub(crate) fn apply(&mut self, instruction: &Instruction) -> Result<(), String> {
        match instruction {
            Instruction::Run(_) | Instruction::Copy(_) | Instruction::Note(_) => {}
            Instruction::OnBuild(text) => self.image.on_build.push(text.clone()),
            Instruction::Env(pairs) => {
                // Variables on the same line cannot refer to each other.
                let pairs = pairs.iter().map(|(name, value)| Ok((self.expand(name)?, self.expand(value)?)));
                let pairs = pairs.collect::<Result<Vec<_>, String>>()?;

                // Of an `ARG` and an `ENV` with the same name, the later one counts during the build.
                self.image.arguments.retain(|argument, _| pairs.iter().all(|(name, _)| name != argument));
                self.image.env.extend(pairs);
            }
            Instruction::Arg(arguments) => {
                for (name, default) in arguments {
                    let default = default.as_ref().map(|text| self.expand(text)).transpose()?;
                    let value =
                        self.build_args.get(name).cloned().or(default).or_else(|| self.globals.get(name).cloned());
                    self.image.arguments.extend(value.map(|value| (name.clone(), value)));
                }
            }
            Instruction::Workdir(path) => {
                self.image.working_dir = self.resolve_path(&self.expand(path)?).display().to_string();
            }
            Instruction::User(user) => self.image.user = self.expand(user)?,
            Instruction::Cmd(command) => {
                self.image.cmd = self.words(command);
                self.has_command = true;
            }
            Instruction::Entrypoint(command) => {
                self.image.entrypoint = self.words(command);
                if !self.has_command {
                    self.image.cmd.clear();
                }
            }
            Instruction::Expose(ports) => {
                for port in ports {
                    // A variable may hold several ports, or none, as in `EXPOSE $PORT` of a Dockerfile for Heroku.
                    for word in self.expand(port)?.split_whitespace() {
                        self.image.ports.extend(tcp_ports(word)?);
                    }
                }
            }
            Instruction::Volume(paths) => {
                for path in paths {
                    self.image.volumes.push(self.expand(path)?);
                }
            }
            Instruction::Shell(words) => self.image.shell.clone_from(words),
        }
        Ok(())
    }

    /// Returns the proxy settings. They are not part of the image, so changing them keeps the cache valid.
    pub(crate) fn proxies(&self) -> impl Iterator<Item = (&'static str, &String)> {
        PREDEFINED.into_iter().filter_map(|name| Some((name, self.build_args.get(name)?)))
    }

    fn value(&self, name: &str) -> Option<String> {
        let proxy = || self.build_args.get(name).filter(|_| PREDEFINED.contains(&name));
        self.image.arguments.get(name).or_else(|| self.image.env.get(name)).or_else(proxy).cloned()
    }

    /// Expands the variables in a word.
    pub(crate) fn expand(&self, word: &str) -> Result<String, String> {
        expand(word, &|name| self.value(name))
    }

    pub(crate) fn text_of(&self, document: &Document) -> Result<String, String> {
        if document.expands { expand_text(&document.text, &|name| self.value(name)) } else { Ok(document.text.clone()) }
    }

    pub(crate) fn words(&self, command: &Command) -> Vec<String> {
        match command {
            Command::Exec(words) => words.clone(),
            Command::Shell(line) if self.image.shell.is_empty() => vec!["/bin/sh".into(), "-c".into(), line.clone()],
            Command::Shell(line) => self.image.shell.iter().chain([line]).cloned().collect(),
        }
    }

    /// Resolves a path against the working directory.
    pub(crate) fn resolve_path(&self, path: &str) -> PathBuf {
        let path = Path::new("/").join(&self.image.working_dir).join(path);
        // Drop `.` components, so that equal paths have equal text.
        path.components().filter(|part| *part != Component::CurDir).collect()
    }
}
