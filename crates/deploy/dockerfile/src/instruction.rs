//! Parses instructions. Their serialized form is part of the cache keys, so changing it invalidates build caches.

use serde::Serialize;

use crate::Mount;
use crate::lines::{Heredoc, Line};
use crate::plan::copy_sources;
use crate::repository::names_commit;
use crate::words::split;

/// A step's instruction, before its variables are expanded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Instruction {
    Run(Run),
    Copy(Copy),
    Env(Vec<(String, String)>),
    /// Names with their defaults.
    Arg(Vec<(String, Option<String>)>),
    Workdir(String),
    User(String),
    Cmd(Command),
    Entrypoint(Command),
    Expose(Vec<String>),
    /// The shell for commands in shell form.
    Shell(Vec<String>),
    Volume(Vec<String>),
    /// A trigger for stages that are based on this image.
    OnBuild(String),
    /// An instruction without effect, such as `LABEL`, with an optional warning.
    Note(Option<&'static str>),
}

const STOPSIGNAL: &str = "STOPSIGNAL has no effect: jobs are ended by TERM, and after a while by KILL";
const HEALTHCHECK: &str = "HEALTHCHECK has no effect: an app is up when it takes connections at its port";

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Command {
    /// Passed to the shell unchanged.
    Shell(String),
    Exec(Vec<String>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Run {
    pub command: Command,
    pub mounts: Vec<Mount>,
}

/// `COPY` and `ADD`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Copy {
    /// `ADD` fetches URLs and git repositories, and unpacks archives.
    pub adds: bool,
    /// Another stage or an image, instead of the code.
    pub from: Option<String>,
    pub owner: Option<String>,
    pub mode: Option<String>,
    /// The expected `sha256:…` of a download, or the commit of a repository.
    pub checksum: Option<String>,
    /// The `--exclude` patterns.
    pub excluded: Vec<String>,
    /// `--parents`: files keep their parent directories.
    #[serde(rename = "keeps_folders")]
    pub keeps_parents: bool,
    pub sources: Vec<String>,
    pub documents: Vec<Document>,
    pub target: String,
}

/// Whether an `ADD` source is a URL or a git repository.
pub(crate) fn is_remote(source: &str) -> bool {
    source.contains("://") || source.starts_with("git@")
}

impl Copy {
    /// Whether a source is remote and can change between builds. A variable may expand to such a source.
    pub(crate) fn fetches(&self) -> bool {
        let may_change = |source: &String| (is_remote(source) && !names_commit(source)) || source.starts_with('$');
        self.adds && self.sources.iter().any(may_change)
    }
}

/// A file whose contents are in the Dockerfile.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Document {
    pub name: String,
    pub text: String,
    /// Whether variables in it are expanded.
    pub expands: bool,
}

pub(crate) enum Parsed {
    From { base: String, name: Option<String> },
    Step(Instruction),
}

impl Parsed {
    pub(crate) fn parse(line: &Line) -> Result<Self, String> {
        let (word, rest) = line.text.split_once(char::is_whitespace).unwrap_or((&line.text, ""));
        let word = word.to_ascii_uppercase();
        let (flags, rest) = flags(rest.trim());
        if !flags.is_empty() && !matches!(word.as_str(), "FROM" | "RUN" | "COPY" | "ADD" | "HEALTHCHECK") {
            return Err(format!("{word} has no --{}", flags[0].0));
        }
        if rest.is_empty() {
            return Err(format!("{word} needs an argument"));
        }
        let one = || Ok::<_, String>(rest.to_owned());
        let instruction = match word.as_str() {
            "FROM" => return from(&flags, rest),
            "RUN" => Instruction::Run(run(&flags, rest, &line.documents)?),
            "COPY" | "ADD" => Instruction::Copy(copy(word == "ADD", &flags, rest, &line.documents)?),
            "ENV" => Instruction::Env(pairs(rest)?),
            "ARG" => {
                let argument = |word: String| match word.split_once('=') {
                    Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
                    None => (word, None),
                };
                Instruction::Arg(split(rest)?.into_iter().map(argument).collect())
            }
            "WORKDIR" => Instruction::Workdir(one()?),
            "USER" => Instruction::User(one()?),
            "CMD" => Instruction::Cmd(command(rest)),
            "ENTRYPOINT" => Instruction::Entrypoint(command(rest)),
            "EXPOSE" => Instruction::Expose(split(rest)?),
            "SHELL" => match command(rest) {
                Command::Exec(words) if !words.is_empty() => Instruction::Shell(words),
                _ => return Err("SHELL needs a list in brackets".into()),
            },
            "ONBUILD" => {
                parse_trigger(rest)?;
                Instruction::OnBuild(one()?)
            }
            "LABEL" | "MAINTAINER" => Instruction::Note(None),
            "VOLUME" => match command(rest) {
                Command::Exec(paths) => Instruction::Volume(paths),
                _ => Instruction::Volume(split(rest)?),
            },
            "STOPSIGNAL" => Instruction::Note(Some(STOPSIGNAL)),
            "HEALTHCHECK" if rest.eq_ignore_ascii_case("none") => Instruction::Note(None),
            "HEALTHCHECK" => Instruction::Note(Some(HEALTHCHECK)),
            _ => return Err(format!("unknown instruction {word}")),
        };
        Ok(Self::Step(instruction))
    }
}

/// Parses the text after `ONBUILD`.
pub(crate) fn parse_trigger(text: &str) -> Result<Instruction, String> {
    let word = text.split_whitespace().next().unwrap_or_default().to_ascii_uppercase();
    let parsed = match word.as_str() {
        "FROM" | "ONBUILD" | "MAINTAINER" => return Err(format!("ONBUILD {word} is not possible")),
        _ => Parsed::parse(&Line { text: text.to_owned(), ..Line::default() })?,
    };
    match parsed {
        // The name would refer to a different stage in the Dockerfile that runs the trigger.
        Parsed::Step(step) if copy_sources(&step).iter().any(|copied| copied.from.is_some()) => {
            Err("ONBUILD is not supported with files of another stage or image".into())
        }
        Parsed::Step(step) => Ok(step),
        Parsed::From { .. } => Err("ONBUILD FROM is not possible".into()),
    }
}

/// Splits off the leading `--name=value` flags.
fn flags(mut text: &str) -> (Vec<(&str, &str)>, &str) {
    let mut flags = Vec::new();
    while let Some(flag) = text.strip_prefix("--") {
        let (flag, rest) = flag.split_once(char::is_whitespace).unwrap_or((flag, ""));
        flags.push(flag.split_once('=').unwrap_or((flag, "")));
        text = rest.trim_start();
    }
    (flags, text)
}

fn from(flags: &[(&str, &str)], rest: &str) -> Result<Parsed, String> {
    // `--platform` is ignored: there is only one, and pulling an image that lacks it fails.
    if let Some((flag, _)) = flags.iter().find(|(flag, _)| *flag != "platform") {
        return Err(format!("FROM has no --{flag}"));
    }
    let words = split(rest)?;
    match &words[..] {
        [base] => Ok(Parsed::From { base: base.clone(), name: None }),
        [base, r#as, name] if r#as.eq_ignore_ascii_case("as") => {
            Ok(Parsed::From { base: base.clone(), name: Some(name.to_ascii_lowercase()) })
        }
        _ => Err("FROM is written `FROM IMAGE` or `FROM IMAGE AS NAME`".into()),
    }
}

/// A valid JSON array is the exec form; anything else is the shell form.
fn command(text: &str) -> Command {
    match serde_json::from_str(text) {
        Ok(words) if text.starts_with('[') => Command::Exec(words),
        _ => Command::Shell(text.to_owned()),
    }
}

fn run(flags: &[(&str, &str)], rest: &str, documents: &[Heredoc]) -> Result<Run, String> {
    let mut mounts = Vec::new();
    for (flag, value) in flags {
        match (*flag, *value) {
            ("mount", value) => mounts.push(Mount::parse(value)?),
            ("network", "default") => {}
            _ => {
                return Err(format!(
                    "RUN --{flag}={value} is not supported: commands have the same privileges as app jobs"
                ));
            }
        }
    }
    let command = match documents {
        [] => command(rest),
        // A heredoc without a command is the script.
        [only] if rest.trim_start_matches(['<', '-', '"', '\'']).trim_end_matches(['"', '\'']) == only.name => {
            Command::Shell(only.text.clone())
        }
        // The shell handles heredocs itself.
        documents => {
            let texts = documents.iter().map(|document| format!("\n{}{}", document.text, document.name));
            Command::Shell(rest.to_owned() + &texts.collect::<String>() + "\n")
        }
    };
    Ok(Run { command, mounts })
}

fn copy(adds: bool, flags: &[(&str, &str)], rest: &str, documents: &[Heredoc]) -> Result<Copy, String> {
    let mut copy = Copy { adds, ..Copy::default() };
    for (flag, value) in flags {
        let value = Some((*value).to_owned());
        match *flag {
            "from" if !adds => copy.from = value,
            "chown" => copy.owner = value,
            "chmod" => copy.mode = value,
            "checksum" if adds => copy.checksum = value,
            "exclude" => copy.excluded.extend(value),
            "parents" if !adds => copy.keeps_parents = value.as_deref() != Some("false"),
            "keep-git-dir" if adds && value.as_deref() == Some("false") => {}
            // Affects only how layers are built, not their contents.
            "link" => {}
            _ => return Err(format!("{} --{flag} is not supported", if adds { "ADD" } else { "COPY" })),
        }
    }
    let mut words = match command(rest) {
        Command::Exec(words) => words,
        Command::Shell(text) => split(&text)?,
    };
    copy.target = words.pop().unwrap_or_default();
    for word in words {
        if !word.starts_with("<<") {
            copy.sources.push(word);
        }
    }
    let document = |it: &Heredoc| Document { name: it.name.clone(), text: it.text.clone(), expands: it.expands };
    copy.documents = documents.iter().map(document).collect();
    if copy.sources.is_empty() && copy.documents.is_empty() {
        return Err("a source and a destination are required".into());
    }
    Ok(copy)
}

/// `NAME=value NAME=value`, or the older `NAME value`.
fn pairs(text: &str) -> Result<Vec<(String, String)>, String> {
    let words = split(text)?;
    if !words[0].contains('=') {
        let (name, value) = text.split_once(char::is_whitespace).ok_or_else(|| format!("{text} has no value"))?;
        return Ok(vec![(name.to_owned(), value.trim_start().to_owned())]);
    }
    let pair = |word: &String| {
        let pair = word.split_once('=').ok_or_else(|| format!("{word} has no value"))?;
        Ok((pair.0.to_owned(), pair.1.to_owned()))
    };
    words.iter().map(pair).collect()
}
