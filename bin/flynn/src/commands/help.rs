//! `flynn help`

use std::collections::BTreeMap;

use super::{ALL, Command, find};
use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::usage::{Arguments, Usage};

/// The usage text of the global options.
pub(crate) const PROGRAM: &str = "usage: flynn [-a <app>] [-c <cluster>] <command> [<args>...]
       flynn --version

Options:
  -a <app>       the app, by name, id or git remote
  -c <cluster>   the cluster, by its name in ~/.flynnrc
  --version      print the version
  -h, --help     show this
";

pub(super) const HELP: &str = "usage: flynn help [--json] [<command>] [<more>...]

Show help for all commands or one

`flynn help commands` prints a usage line for each command, for scripts.

Options:
  --json  all texts as JSON, by command
";

/// Returns the grammar of the global options.
pub(crate) fn program_usage() -> Usage {
    Usage::of("", PROGRAM)
}

/// Returns the first line of a help text after its usage lines.
pub(crate) fn summary(command: &Command) -> &'static str {
    let text = command.help.split("\n\n").nth(1).unwrap_or_default();
    text.lines().next().unwrap_or_default()
}

/// Help for the whole program.
pub(crate) fn program() -> String {
    let listed = ALL.iter().filter(|command| command.listed);
    let lines = listed.map(|command| format!("  {:<14}{}\n", command.name, summary(command)));
    let commands: String = lines.collect();
    format!("{PROGRAM}\nCommands:\n{commands}\nSee 'flynn help <command>' for more about one of them.\n")
}

pub(super) async fn run(_: &Context, arguments: &Arguments) -> Result<(), Failure> {
    if arguments.has("--json") {
        let texts: BTreeMap<_, _> = ALL.iter().map(|command| (command.name, command.help)).collect();
        return output::print_line(&indented(&texts)?);
    }
    match arguments.value("<command>") {
        None => output::print(&program()),
        Some("commands") => {
            let lines = ALL.iter().filter(|command| command.listed).flat_map(|command| {
                let usage =
                    Usage::lines_of(command.help).lines().filter_map(|line| line.trim_start().strip_prefix("usage: "));
                usage.map(|line| format!("{line}\n"))
            });
            output::print(&lines.collect::<String>())
        }
        Some(name) => output::print(find(name)?.help),
    }
}

/// JSON with a tab for each level.
fn indented(texts: &BTreeMap<&str, &str>) -> Result<String, Failure> {
    use serde::Serialize as _;
    let mut out = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"\t");
    let written = texts.serialize(&mut serde_json::Serializer::with_formatter(&mut out, formatter));
    written.map_err(|err| Failure::new(err.to_string()))?;
    Ok(String::from_utf8_lossy(&out).into_owned())
}
