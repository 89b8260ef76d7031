//! What the steps so far say about the image, and what variables hold. Pure.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use crate::image::tcp_ports;
use crate::variables::{expand, expand_text};
use crate::{Command, Document, Image, Instruction};

/// Known to commands without an `ARG`, if somebody gives them.
const PREDEFINED: [&str; 8] =
    ["HTTP_PROXY", "http_proxy", "HTTPS_PROXY", "https_proxy", "FTP_PROXY", "ftp_proxy", "NO_PROXY", "no_proxy"];

/// The state of a stage beside its files.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) image: Image,
    /// `ARG`s that hold.
    pub(crate) arguments: BTreeMap<String, String>,
    /// What people have given.
    pub(crate) given: BTreeMap<String, String>,
    globals: BTreeMap<String, String>,
    shell: Vec<String>,
    /// Whether `CMD` is of this Dockerfile: another one's does not outlive a new `ENTRYPOINT`.
    has_command: bool,
}

impl Settings {
    /// Before the first step.
    pub(crate) fn new(base: Image, given: BTreeMap<String, String>, globals: BTreeMap<String, String>) -> Self {
        let known = |(name, value): (&String, &String)| (name.clone(), value.clone());
        let arguments = given.iter().filter(|(name, _)| PREDEFINED.contains(&name.as_str())).map(known).collect();
        let shell = ["/bin/sh", "-c"].map(str::to_owned).into();
        // It was for this stage, and is part of it.
        let image = Image { on_build: Vec::new(), ..base };
        Self { image, arguments, given, globals, shell, has_command: false }
    }

    /// After one more step.
    pub(crate) fn take(&mut self, instruction: &Instruction) -> Result<(), String> {
        match instruction {
            Instruction::Run(_) | Instruction::Copy(_) | Instruction::Note(_) => {}
            Instruction::OnBuild(text) => self.image.on_build.push(text.clone()),
            Instruction::Env(pairs) => {
                // None of them sees another one of the same line.
                let pairs = pairs.iter().map(|(name, value)| Ok((self.expand(name)?, self.expand(value)?)));
                let pairs = pairs.collect::<Result<Vec<_>, String>>()?;
                self.image.env.extend(pairs);
            }
            Instruction::Arg(arguments) => {
                for (name, default) in arguments {
                    let default = default.as_ref().map(|text| self.expand(text)).transpose()?;
                    let value = self.given.get(name).cloned().or(default).or_else(|| self.globals.get(name).cloned());
                    self.arguments.extend(value.map(|value| (name.clone(), value)));
                }
            }
            Instruction::Workdir(path) => {
                self.image.working_dir = self.place(&self.expand(path)?).display().to_string();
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
                    self.image.ports.extend(tcp_ports(&self.expand(port)?)?);
                }
            }
            Instruction::Shell(words) => self.shell.clone_from(words),
        }
        Ok(())
    }

    fn value(&self, name: &str) -> Option<String> {
        self.image.env.get(name).or_else(|| self.arguments.get(name)).cloned()
    }

    /// A word with its variables in their places.
    pub(crate) fn expand(&self, word: &str) -> Result<String, String> {
        expand(word, &|name| self.value(name))
    }

    pub(crate) fn text_of(&self, document: &Document) -> Result<String, String> {
        if document.expands { expand_text(&document.text, &|name| self.value(name)) } else { Ok(document.text.clone()) }
    }

    pub(crate) fn words(&self, command: &Command) -> Vec<String> {
        match command {
            Command::Exec(words) => words.clone(),
            Command::Shell(line) => self.shell.iter().chain([line]).cloned().collect(),
        }
    }

    /// A path as seen from the working directory.
    pub(crate) fn place(&self, path: &str) -> PathBuf {
        let path = Path::new("/").join(&self.image.working_dir).join(path);
        // Without dots: the same for everybody who reads it.
        path.components().filter(|part| *part != Component::CurDir).collect()
    }
}
