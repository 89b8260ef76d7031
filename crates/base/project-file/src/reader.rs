//! The state of one reading: its files, its variables, and what it has to tell.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use flynn_project_types::{Entry, EntryKind, MAX_FILE_BYTES, Needs, Notice, Question, SourceTree, join_path};
use flynn_types::preview::VARIABLE_PREFIX;
use sha2::{Digest as _, Sha256};

use crate::description::{AppSpec, Description, FileSpec, app_name};

/// In the order of preference.
const USUAL_NAMES: [&str; 5] =
    ["flynn.toml", "compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
/// The limit of all text that anchors, variables and repeated files expand to.
const MAX_EXPANDED_BYTES: usize = 16 << 20;
/// A Compose file does not say which variables are secrets. A random value would break others, such as `PASSWORD_MIN_LENGTH`.
const SECRET_ENDINGS: [&str; 9] = ["PASSWORD", "PASSWD", "_PASS", "_PW", "SECRET", "KEY", "KEY_BASE", "TOKEN", "SALT"];
/// The number of digits that replace a secret in a preview. Phoenix refuses a shorter key.
pub(crate) const SUBSTITUTE_LEN: u8 = 64;

pub(crate) type Result<T> = std::result::Result<T, Notice>;

#[derive(Clone, Copy)]
pub struct Input<'a> {
    pub tree: &'a SourceTree,
    /// Empty for the usual names in `folder`.
    pub files: &'a [String],
    pub folder: &'a str,
    pub project: &'a str,
    /// The cluster's domain for apps.
    pub domain: &'a str,
    /// Whether new addresses get certificates that browsers trust.
    pub has_tls: bool,
    /// The project's stored variables.
    pub variables: &'a BTreeMap<String, String>,
    /// The ids of the approved questions.
    pub approved: &'a BTreeSet<String>,
    /// Random bytes, from which new secrets are derived.
    pub seed: [u8; 32],
}

#[derive(Debug, Default)]
pub struct Reading {
    /// It has no references to variables any more, has the content of each file, and its paths start at the top of the repository.
    pub description: Description,
    /// The new secrets, which the project has to store.
    pub generated: BTreeMap<String, String>,
    /// All variables that the files could refer to.
    pub variables: BTreeMap<String, String>,
    /// The values that the files take from `.env` or from a template.
    pub used_defaults: BTreeMap<String, String>,
    /// The variables that the files refer to, and that have no value.
    pub unset: BTreeSet<String>,
    /// The files that another folder or another command might lack: those that describe the project, and optional `env_file`s.
    pub files: BTreeSet<String>,
    /// Where each app is described, without a text.
    pub positions: BTreeMap<String, Notice>,
    pub needs: Needs,
    pub refusals: Vec<Notice>,
    pub notes: Vec<Notice>,
    pub questions: Vec<Question>,
}

impl Reading {
    /// Returns a sentence at the line of an app.
    pub fn about(&self, service: &str, text: &str) -> Notice {
        Notice { text: format!("{service}: {text}"), ..self.positions.get(service).cloned().unwrap_or_default() }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Position {
    pub(crate) file: Rc<str>,
    pub(crate) line: usize,
    pub(crate) column: usize,
}

impl Position {
    pub(crate) fn start_of(file: &str) -> Self {
        Self { file: file.into(), line: 1, column: 1 }
    }

    pub(crate) fn of_offset(file: &str, text: &str, offset: usize) -> Self {
        let before = text.get(..offset).unwrap_or(text);
        let column = before.chars().rev().take_while(|letter| *letter != '\n').count() + 1;
        Self { file: file.into(), line: before.matches('\n').count() + 1, column }
    }

    pub(crate) fn says(&self, text: impl Into<String>) -> Notice {
        Notice { file: self.file.to_string(), line: self.line, column: self.column, text: text.into() }
    }
}

pub(crate) struct Reader<'a> {
    pub(crate) input: &'a Input<'a>,
    /// The input's tree, and the files that a template adds.
    pub(crate) tree: SourceTree,
    /// The folder of the first file. All relative paths start there.
    pub(crate) folder: String,
    /// The variables of `.env` or of a template.
    pub(crate) defaults: BTreeMap<String, String>,
    /// The mounted folders that have become volumes.
    pub(crate) data_folders: BTreeSet<String>,
    pub(crate) out: Reading,
    pub(crate) is_preview: bool,
    /// Random values for the secrets that a preview does not get from its parent.
    substitutes: BTreeMap<String, String>,
    expanded_bytes: usize,
    used_names: RefCell<BTreeSet<String>>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(input: &'a Input<'a>) -> Self {
        let first = input.files.first().map(|file| file.rsplit_once('/').unwrap_or_default().0);
        let folder = first.unwrap_or(input.folder).to_owned();
        Self {
            input,
            tree: input.tree.clone(),
            folder,
            defaults: BTreeMap::new(),
            data_folders: BTreeSet::new(),
            out: Reading::default(),
            is_preview: false,
            substitutes: BTreeMap::new(),
            expanded_bytes: 0,
            used_names: RefCell::default(),
        }
    }

    pub(crate) fn for_preview(input: &'a Input<'a>, withheld: &BTreeSet<String>) -> Self {
        let mut reader = Self { is_preview: true, ..Self::new(input) };
        for name in withheld {
            if SECRET_ENDINGS.iter().any(|ending| name.to_ascii_uppercase().ends_with(ending)) {
                let bytes = reader.random_bytes(name, SUBSTITUTE_LEN.into());
                reader.substitutes.insert(name.clone(), spell(&bytes, HEX));
            }
        }
        reader
    }

    pub(crate) fn finish(mut self) -> Reading {
        for notices in [&mut self.out.refusals, &mut self.out.notes] {
            notices.sort();
            notices.dedup();
        }
        self.out.questions.sort();
        self.out.questions.dedup();

        for name in self.used_names.take().into_iter().filter(|name| !self.input.variables.contains_key(name)) {
            match (self.substitutes.remove(&name), self.defaults.get(&name)) {
                (Some(value), _) => _ = self.out.generated.insert(name, value),
                (None, Some(value)) => _ = self.out.used_defaults.insert(name, value.clone()),
                (None, None) => _ = self.out.unset.insert(name),
            }
        }
        self.out.variables =
            [self.out.generated.clone(), self.defaults, self.input.variables.clone()].into_iter().flatten().collect();
        self.out
    }

    pub(crate) fn refuse_if_failed(&mut self, result: Result<()>) {
        self.out.refusals.extend(result.err());
    }

    pub(crate) fn note(&mut self, at: &Position, text: impl Into<String>) {
        self.out.notes.push(at.says(text));
    }

    /// Counts text that the reading has produced.
    pub(crate) fn spend(&mut self, bytes: usize, at: &Position) -> Result<()> {
        self.expanded_bytes += bytes;
        if self.expanded_bytes > MAX_EXPANDED_BYTES {
            return Err(
                at.says(format!("anchors, variables and files expand to more than {} MB", MAX_EXPANDED_BYTES >> 20))
            );
        }
        Ok(())
    }

    pub(crate) fn choose_files(&mut self) -> Result<Vec<String>> {
        if !self.input.files.is_empty() {
            return Ok(self.input.files.to_vec());
        }

        // Asking for all names at once saves requests.
        let existing: Vec<_> = USUAL_NAMES.iter().filter_map(|name| self.find(name)).collect();
        let overrides = USUAL_NAMES[1..].iter().map(|name| name.replace('.', ".override."));
        let overrides: Vec<_> = overrides.filter_map(|name| self.find(&name)).collect();

        let Some(first) = existing.into_iter().next() else {
            return Err(Position::default().says("this folder has no flynn.toml or compose.yaml: name a file with -f"));
        };
        let second = overrides.into_iter().next().filter(|_| !first.ends_with(".toml"));
        Ok(std::iter::once(first).chain(second).collect())
    }

    /// Returns the path of a file beside the first one, if that file exists.
    pub(crate) fn find(&mut self, name: &str) -> Option<String> {
        join_path(&self.folder, name)
            .filter(|path| !matches!(self.kind_of(path), EntryKind::Missing | EntryKind::Folder))
    }

    pub(crate) fn path(&self, relative: &str, at: &Position) -> Result<String> {
        join_path(&self.folder, relative).ok_or_else(|| at.says(format!("{relative} lies outside of the repository")))
    }

    pub(crate) fn kind_of(&mut self, path: &str) -> EntryKind {
        if let Some(entry) = self.tree.entries.get(path) {
            return entry.kind;
        }
        if !self.tree.is_complete {
            self.out.needs.entries.insert(path.to_owned());
        }
        if self.tree.files_in(path).is_empty() { EntryKind::Missing } else { EntryKind::Folder }
    }

    fn file(&mut self, path: &str, at: &Position) -> Result<Entry> {
        let problem = match self.kind_of(path) {
            EntryKind::File if self.tree.entries[path].base64.len() <= MAX_FILE_BYTES.div_ceil(3) * 4 => {
                self.spend(self.tree.entries[path].base64.len(), at)?;
                return Ok(self.tree.entries[path].clone());
            }
            EntryKind::File | EntryKind::TooLarge => &format!("has more than {} KB", MAX_FILE_BYTES >> 10),
            EntryKind::Folder => "is a folder",
            EntryKind::Missing => "does not exist",
            EntryKind::Outside => "leads outside of the repository",
        };
        Err(at.says(format!("./{path} {problem}")))
    }

    pub(crate) fn text(&mut self, path: &str, at: &Position) -> Result<String> {
        let bytes = self.file(path, at)?.content().ok_or_else(|| at.says(format!("./{path} is not in base64")))?;
        flynn_text::decode(&bytes).map_err(|err| at.says(format!("./{path} is {err}")))
    }

    /// Adds a file or a folder of the repository to an app, byte for byte.
    pub(crate) fn mount(&mut self, app: &mut AppSpec, path: &str, target: &str, at: &Position) -> Result<()> {
        let mut files = vec![(path.to_owned(), target.to_owned())];
        if self.kind_of(path) == EntryKind::Folder {
            app.tmpfs.insert(target.to_owned());
            files.clear();
            for (name, _) in self.tree.files_in(path) {
                files.push((format!("{path}/{name}").trim_start_matches('/').to_owned(), format!("{target}/{name}")));
            }
        }

        for (path, target) in files {
            let entry = self.file(&path, at)?;
            if entry.content().is_some_and(|bytes| has_windows_interpreter_line(&bytes)) {
                self.note(at, format!("the script ./{path} has Windows line ends, with which Linux cannot start it"));
            }

            // An export names the file of a repository, and writes out that of a template.
            let path = if self.tree.is_complete || !self.input.tree.entries.contains_key(&path) {
                String::new()
            } else {
                path
            };
            app.files.insert(
                target,
                FileSpec { source: path, base64: entry.base64, executable: entry.is_executable, ..FileSpec::default() },
            );
        }
        Ok(())
    }

    /// Returns the path of a folder to build, and asks for its digest.
    pub(crate) fn build_folder(&mut self, relative: &str, at: &Position) -> Result<String> {
        let path = self.path(relative, at)?;
        match self.tree.digests.get(&path) {
            None if self.tree.is_complete => {
                return Err(
                    at.says("a build needs the code: run `flynn apply` in the repository, or name a git address")
                );
            }
            None => _ = self.out.needs.digests.insert(path.clone()),
            Some(digest) if digest.is_empty() => return Err(at.says(format!("./{path} has no files to build"))),
            Some(_) => {}
        }
        Ok(path)
    }

    pub(crate) fn variable(&self, name: &str) -> Option<&String> {
        self.used_names.borrow_mut().insert(name.to_owned());
        let sources = [self.input.variables, &self.substitutes, &self.defaults, &self.out.generated];
        sources.into_iter().find_map(|source| source.get(name))
    }

    /// Says how a person gives a value to a variable that has none.
    pub(crate) fn advice_for(&self, name: &str) -> String {
        if self.is_preview {
            format!("give it a default, or give the parent the variable {VARIABLE_PREFIX}{name}")
        } else {
            format!("give it with `--set {name}=VALUE`")
        }
    }

    /// Returns the variable with this name. Without one, makes a secret of `length` random bytes.
    pub(crate) fn secret(&mut self, name: &str, length: usize, encode: impl FnOnce(&[u8]) -> String) -> String {
        // Only the caller knows which form the value needs.
        self.substitutes.remove(name);
        if let Some(value) = self.variable(name) {
            return value.clone();
        }

        let value = encode(&self.random_bytes(name, length));
        self.out.generated.insert(name.to_owned(), value.clone());
        value
    }

    fn random_bytes(&self, name: &str, length: usize) -> Vec<u8> {
        let prefix = Sha256::new().chain_update(self.input.seed).chain_update(name);
        let blocks = (0_u32..).flat_map(|number| prefix.clone().chain_update(number.to_be_bytes()).finalize());
        blocks.take(length).collect()
    }

    pub(crate) fn default_domain(&self, service: &str) -> String {
        format!("{}.{}", app_name(self.input.project, service), self.input.domain)
    }
}

fn has_windows_interpreter_line(bytes: &[u8]) -> bool {
    bytes.starts_with(b"#!") && bytes.split(|byte| *byte == b'\n').next().is_some_and(|line| line.ends_with(b"\r"))
}

pub(crate) const HEX: &str = "0123456789abcdef";

/// Returns one letter of the alphabet for each random byte.
pub(crate) fn spell(bytes: &[u8], alphabet: &str) -> String {
    bytes.iter().map(|byte| char::from(alphabet.as_bytes()[usize::from(*byte) % alphabet.len()])).collect()
}
