//! `/runner/init`: prepares the environment and executes the app's command.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use crate::procfile::{ProcessConfig, ProcessConfigError};

/// Sources the profile scripts, which may change any shell state, then executes the command. Their output goes to
/// stderr. If one fails, the job prints its name and exits. As on Heroku, the app's `bin` comes last in `PATH`.
///
/// Python holds back its output in a pipe, and any app can start the stack's Python, whichever buildpack has built it.
const PROFILE: &str = r#"
flynn_command=$1 flynn_app=$PWD
shift
trap 'echo "$flynn_profile failed: the command was not started" >&2' EXIT
set -e
for flynn_profile in .profile.d/* .profile; do
  if [ -f "$flynn_profile" ]; then . "$flynn_profile" >&2; fi
done
set +e
trap - EXIT
export PATH="$PATH:$flynn_app/bin" PYTHONUNBUFFERED="${PYTHONUNBUFFERED-1}"
exec bash -c "$flynn_command"
"#;

/// Why a job's command was not started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    ProcessConfig(#[from] ProcessConfigError),
    #[error("there is no process type `{name}`: {}", describe_types(types))]
    UnknownType { name: String, types: Vec<String> },
    #[error("missing arguments: use `start TYPE` or a command")]
    NoCommand,
    #[error("run bash")]
    Bash(#[source] io::Error),
}

fn describe_types(types: &[String]) -> String {
    if types.is_empty() { "the app declares none".into() } else { format!("the app has {}", types.join(", ")) }
}

/// Replaces this process with a process type's command (`start TYPE`), or else with `arguments` themselves.
pub fn start(app: &Path, arguments: &[String]) -> Result<!, StartError> {
    Err(StartError::Bash(command(app, arguments)?.exec()))
}

fn command(app: &Path, arguments: &[String]) -> Result<Command, StartError> {
    let config = ProcessConfig::read(app)?;
    let line = match arguments {
        [] => return Err(StartError::NoCommand),
        [verb, name] if verb == "start" => config.process_types.get(name).cloned().ok_or_else(|| {
            let types = config.process_types.keys().cloned().collect();
            StartError::UnknownType { name: name.clone(), types }
        })?,
        words => typed_command(words, &config),
    };
    let defaults = config.config_vars.into_iter().filter(|(name, _)| std::env::var_os(name).is_none());
    let mut bash = Command::new("bash");
    bash.args(["-c", PROFILE, "bash", &line]).envs(defaults).current_dir(app);
    Ok(bash)
}

/// Returns the shell line for the words of `flynn run`. A program of the first word's name wins over Heroku's other forms: a
/// process type, variables before the command, and a whole shell line in one word.
fn typed_command(words: &[String], config: &ProcessConfig) -> String {
    let quote_all = |words: &[String]| words.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" ");
    let line = quote_all(words);
    let other_form = match words {
        [name, rest @ ..] if config.process_types.contains_key(name) => {
            format!("{} {}", config.process_types[name], quote_all(rest))
        }
        [script] if script.contains([' ', ';', '|', '&']) => script.clone(),
        [first, _, ..] if first.contains('=') => format!("env {line}"),
        _ => return line,
    };
    format!(
        "if type -P {} >/dev/null; then exec {line}; else exec bash -c {}; fi",
        quoted(&words[0]),
        quoted(&other_form)
    )
}

/// Quotes one word for the shell.
fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_python_app_with_only_a_procfile_prints_at_once() {
        let app = tempfile::tempdir().unwrap();
        // This way of exiting drops all output that Python has held back.
        let procfile = r#"talk: python3 -c 'import os; print("started"); os._exit(0)'"#;
        std::fs::write(app.path().join("Procfile"), procfile).unwrap();
        let mut job = command(app.path(), &["start".into(), "talk".into()]).unwrap();

        assert_eq!(job.env_remove("PYTHONUNBUFFERED").output().unwrap().stdout, b"started\n");
        assert_eq!(job.env("PYTHONUNBUFFERED", "").output().unwrap().stdout, b"", "the app's own setting wins");
    }

    #[test]
    fn commands_run_after_the_profile_scripts() {
        let app = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let path = app.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        write("Procfile", "web: echo $ONE $TWO $HOMELY: $(basename $PWD) && exit 3\n");
        write(".release", "config_vars:\n  HOMELY: yes it is\n  PATH: /nowhere\n");
        write(".profile.d/1.sh", "export ONE=1; echo noise");
        write(".profile.d/2.sh", "export TWO=$((ONE + 1))");
        let run = |arguments: &[&str]| {
            let arguments: Vec<_> = arguments.iter().map(|word| (*word).to_owned()).collect();
            let output = command(app.path(), &arguments).unwrap().output().unwrap();
            (output.status.code(), String::from_utf8(output.stdout).unwrap())
        };
        let name = app.path().file_name().unwrap().to_str().unwrap();
        assert_eq!(run(&["start", "web"]), (Some(3), format!("1 2 yes it is: {name}\n")));
        assert_eq!(run(&["printf", "%s.", "foo  bar", "it's", "$ONE"]), (Some(0), "foo  bar.it's.$ONE.".into()));
        write("bin/shop", "#!/bin/sh\necho found");
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        std::fs::set_permissions(app.path().join("bin/shop"), mode).unwrap();
        assert_eq!(run(&["shop"]), (Some(0), "found\n".into()));
        let unknown = command(app.path(), &["start".into(), "wbe".into()]).unwrap_err();
        assert_eq!(unknown.to_string(), "there is no process type `wbe`: the app has web");
        write(".profile", "false");
        assert_eq!(run(&["echo", "never"]), (Some(1), String::new()));
    }
}
