//! Parses `Procfile` and `.release`, the output of the buildpack's `bin/release`.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use yaml_rust2::parser::{Event, MarkedEventReceiver, Parser};
use yaml_rust2::scanner::{Marker, TScalarStyle};
use yaml_rust2::{Yaml, YamlLoader};

/// How much of an invalid line is quoted.
const SHOWN_CHARACTERS: usize = 60;

/// The process types and default environment of an app.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProcessConfig {
    /// Commands by type, from the Procfile, or from the buildpack if the Procfile declares none.
    pub process_types: BTreeMap<String, String>,
    /// The buildpack's defaults for unset environment variables.
    pub config_vars: BTreeMap<String, String>,
    /// The variables that the app needs with random values, from the key `secrets` of `.release`.
    pub secrets: Vec<String>,
    pub has_procfile: bool,
    /// The Procfile's invalid lines, formatted as `line 3 ("web node")`.
    pub invalid_lines: Vec<String>,
}

/// Why the process types cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ProcessConfigError {
    #[error("read {}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    #[error("{} is not valid YAML: {reason}", path.display())]
    Yaml { path: PathBuf, reason: String },
}

impl ProcessConfig {
    /// Reads both files from an app's directory. Either may be missing.
    pub fn read(app: &Path) -> Result<Self, ProcessConfigError> {
        let (procfile, invalid_lines) = parse_procfile(&text(&app.join("Procfile"))?);
        let path = app.join(".release");
        let mut loader = TextLoader::default();
        Parser::new_from_str(&text(&path)?)
            .load(&mut loader, true)
            .map_err(|err| ProcessConfigError::Yaml { path, reason: err.to_string() })?;
        let of_release = |key| loader.0.documents().first().map(|release| strings(&release[key])).unwrap_or_default();
        let secrets = loader.0.documents().iter().flat_map(|release| release["secrets"].clone());
        let secrets = secrets.filter_map(Yaml::into_string).collect();
        let has_procfile = !procfile.is_empty();
        let process_types = if has_procfile { procfile } else { of_release("default_process_types") };
        Ok(Self { process_types, config_vars: of_release("config_vars"), secrets, has_procfile, invalid_lines })
    }
}

/// A missing file counts as empty.
fn text(path: &Path) -> Result<String, ProcessConfigError> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        Err(err) => Err(ProcessConfigError::Read { path: path.to_owned(), err }),
    }
}

/// Parses `type: command` lines. Other lines are ignored, as on Heroku, and returned separately. Procfiles used to be
/// parsed as YAML, so a fully quoted command loses its quotes.
pub(crate) fn parse_procfile(text: &str) -> (BTreeMap<String, String>, Vec<String>) {
    let mut types = BTreeMap::new();
    let mut invalid = Vec::new();
    for (index, line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
        if let Some((name, command)) = declaration(line) {
            types.insert(name.to_owned(), command.to_owned());
        } else if !line.trim().is_empty() && !line.trim_start().starts_with('#') && line.trim_end() != "---" {
            let shown: String = line.trim().chars().take(SHOWN_CHARACTERS).collect();
            invalid.push(format!("line {} ({shown:?})", index + 1));
        }
    }
    (types, invalid)
}

fn declaration(line: &str) -> Option<(&str, &str)> {
    let (name, command) = line.split_once(':')?;
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    let name = name.trim_end();
    let command = unquoted(command.trim());
    (!name.is_empty() && name.chars().all(is_name) && !command.is_empty()).then_some((name, command))
}

fn unquoted(command: &str) -> &str {
    let within = |quote: char| {
        let inner = command.strip_prefix(quote)?.strip_suffix(quote)?;
        (!inner.contains([quote, '\\'])).then_some(inner)
    };
    within('"').or_else(|| within('\'')).unwrap_or(command)
}

/// Loads YAML with every scalar but null as the text that was written, so that `01234` keeps its zero.
#[derive(Default)]
struct TextLoader(YamlLoader);

impl MarkedEventReceiver for TextLoader {
    fn on_event(&mut self, event: Event, marker: Marker) {
        let event = match event {
            Event::Scalar(text, _, anchor, _) if !Yaml::from_str(&text).is_null() => {
                Event::Scalar(text, TScalarStyle::DoubleQuoted, anchor, None)
            }
            event => event,
        };
        self.0.on_event(event, marker);
    }
}

/// Returns the texts of a YAML map.
fn strings(map: &Yaml) -> BTreeMap<String, String> {
    let pairs = map.as_hash().into_iter().flatten();
    pairs.filter_map(|(key, value)| Some((key.as_str()?.to_owned(), value.as_str()?.to_owned()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn types(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, command)| ((*name).to_owned(), (*command).to_owned())).collect()
    }

    #[test]
    fn a_procfile_has_one_command_per_line() {
        for (text, expected) in [
            ("web: run -p $PORT\nworker:work\n", types(&[("web", "run -p $PORT"), ("worker", "work")])),
            ("# web: no\n\nnot a line\nweb: a: b # c", types(&[("web", "a: b # c")])),
            ("web: \"node app.js\"\r\nlog: 'a b'\n", types(&[("web", "node app.js"), ("log", "a b")])),
            ("web: \"a\" && \"b\"\n", types(&[("web", "\"a\" && \"b\"")])),
            ("web:\nweb 2: x\n", types(&[])),
        ] {
            assert_eq!(parse_procfile(text).0, expected, "{text:?}");
        }
        let invalid = parse_procfile("---\n# web: no\n\nweb: x\n web\nweb node x.js\n").1;
        assert_eq!(invalid, [r#"line 5 ("web")"#, r#"line 6 ("web node x.js")"#]);
    }

    #[test]
    fn the_buildpacks_types_count_only_without_a_procfile() {
        let app = tempfile::tempdir().unwrap();
        let release = "---\naddons: []\nconfig_vars:\n  RAILS_ENV: production\n  N: 012\n  PHONE: +49\n  NONE:\n\
                       default_process_types:\n  web: bin/rails server\n";
        std::fs::write(app.path().join(".release"), release).unwrap();
        let config = ProcessConfig::read(app.path()).unwrap();
        assert_eq!(config.process_types, types(&[("web", "bin/rails server")]));
        assert_eq!(config.config_vars, types(&[("RAILS_ENV", "production"), ("N", "012"), ("PHONE", "+49")]));
        std::fs::write(app.path().join("Procfile"), "job: x\n").unwrap();
        assert_eq!(ProcessConfig::read(app.path()).unwrap().process_types, types(&[("job", "x")]));
        std::fs::write(app.path().join(".release"), "a: [").unwrap();
        assert!(matches!(ProcessConfig::read(app.path()), Err(ProcessConfigError::Yaml { .. })));
    }
}
