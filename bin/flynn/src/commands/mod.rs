//! The table of commands. Each has a file with its help text and implementation.

mod apply;
mod apps;
mod autoscale;
mod backup;
mod build;
mod cluster;
mod completion;
mod cp;
mod create;
mod cron;
mod databases;
mod delete;
mod deploy;
mod deployment;
mod docker;
mod env;
mod exec;
mod export;
mod git_credentials;
pub(crate) mod help;
mod import;
mod info;
mod install;
mod kill;
mod limit;
mod link;
mod log;
mod login;
mod maintenance;
mod meta;
mod metrics;
mod notification;
mod open;
mod operation;
mod people;
mod port_forward;
mod preview;
mod project;
mod promote;
mod provider;
mod ps;
mod release;
mod remote;
mod rename;
mod repository;
mod resource;
mod restart;
mod route;
mod run;
mod scale;
mod sleep;
mod template;
mod top;
mod undelete;
mod update;
mod version;
mod volume;

use std::pin::Pin;

use people::{access, audit, logout, team, token, user, whoami};
pub(crate) use version::own_version;

use crate::context::Context;
use crate::failure::Failure;
use crate::usage::{Arguments, Order};

type CommandFuture<'a> = Pin<Box<dyn Future<Output = Result<(), Failure>> + 'a>>;

/// A command.
pub(crate) struct Command {
    pub(crate) name: &'static str,
    /// Usage lines and description. The command line is parsed by this text.
    pub(crate) help: &'static str,
    pub(crate) order: Order,
    /// Whether help and completion list it.
    pub(crate) listed: bool,
    pub(crate) run: for<'a> fn(&'a Context, &'a Arguments) -> CommandFuture<'a>,
}

macro_rules! command {
    ($name:literal, $module:ident) => {
        command!($name, $module::HELP, $module::run, Order::Anywhere, true)
    };
    ($name:literal, $help:expr, $run:expr, $order:expr, $listed:literal) => {
        Command {
            name: $name,
            help: $help,
            order: $order,
            listed: $listed,
            run: |context, arguments| Box::pin($run(context, arguments)),
        }
    };
}

/// In the order in which help lists them.
pub(crate) const ALL: &[Command] = &[
    command!("cluster", cluster),
    command!("login", login),
    command!("logout", logout),
    command!("whoami", whoami),
    command!("create", create),
    command!("delete", delete),
    command!("undelete", undelete),
    command!("rename", rename),
    command!("apps", apps),
    command!("info", info),
    command!("open", open),
    command!("ps", ps),
    command!("top", top),
    command!("metrics", metrics),
    command!("restart", restart),
    command!("kill", kill),
    command!("log", log),
    command!("scale", scale),
    command!("autoscale", autoscale),
    command!("sleep", sleep),
    command!("run", run::HELP, run::run, Order::OptionsFirst, true),
    command!("exec", exec::HELP, exec::run, Order::OptionsFirst, true),
    command!("cp", cp),
    command!("port-forward", port_forward),
    command!("cron", cron),
    command!("env", env),
    command!("limit", limit),
    command!("meta", meta),
    command!("route", route),
    command!("maintenance", maintenance),
    command!("link", link),
    command!("unlink", link::UNLINK_HELP, link::unlink, Order::Anywhere, true),
    command!("pg", databases::POSTGRES, databases::postgres, Order::Anywhere, true),
    command!("mysql", databases::MYSQL, databases::mysql, Order::Anywhere, true),
    command!("mongodb", databases::MONGODB, databases::mongodb, Order::Anywhere, true),
    command!("redis", databases::REDIS, databases::redis, Order::Anywhere, true),
    command!("provider", provider),
    command!("resource", resource),
    command!("operation", operation),
    command!("docker", docker),
    command!("remote", remote),
    command!("deploy", deploy),
    command!("promote", promote),
    command!("repository", repository),
    command!("preview", preview),
    command!("plan", apply::PLAN_HELP, apply::plan, Order::Anywhere, true),
    command!("apply", apply),
    command!("project", project),
    command!("template", template),
    command!("release", release),
    command!("deployment", deployment),
    command!("build", build),
    command!("volume", volume),
    command!("export", export),
    command!("import", import),
    command!("backup", backup),
    command!("user", user),
    command!("team", team),
    command!("access", access),
    command!("token", token),
    command!("audit", audit),
    command!("notification", notification),
    command!("completion", completion),
    command!("version", version),
    command!("help", help),
    command!("install", install::HELP, install::run, Order::OptionsFirst, false),
    command!("update", update::HELP, update::run, Order::Anywhere, false),
    command!("git-credentials", git_credentials::HELP, git_credentials::run, Order::Anywhere, false),
];

/// Returns the command with this name.
pub(crate) fn find(name: &str) -> Result<&'static Command, Failure> {
    if let Some(command) = ALL.iter().find(|command| command.name == name) {
        return Ok(command);
    }
    if let Some(ours) = crate::counterparts::counterpart(name) {
        return Err(spelled_differently(name, ours));
    }
    let unknown = Failure::new(format!("{name} is not a flynn command. See 'flynn help'"));
    let listed = ALL.iter().filter(|command| command.listed).map(|command| command.name);
    Err(match crate::suggest::closest(name, listed) {
        Some(close) => unknown.hint(format!("did you mean `flynn {close}`?")),
        None => unknown,
    })
}

pub(crate) fn spelled_differently(name: &str, ours: &str) -> Failure {
    Failure::new(format!("{name} is not a flynn command. See 'flynn help'\nHere that is `{ours}`."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spellings::Line;
    use crate::usage::{ParseError, Usage};

    /// Whether the program accepts these words. With `mentioned`, trailing arguments may be missing.
    fn accepts(words: &[String], mentioned: bool) -> bool {
        let program = match help::program_usage().read(words, Order::OptionsFirst) {
            Ok(program) => program,
            Err(rejected) => {
                let is_prefix = mentioned && !help::program_usage().next(words).is_empty();
                return is_prefix || rejected == ParseError::Help;
            }
        };
        let name = program.value("<command>").unwrap_or("help");
        let Ok(Line { command, words, .. }) = Line::read(name, &program.values("<args>")) else { return false };
        let usage = Usage::of(command.name, command.help);
        match usage.read(&words, command.order) {
            Ok(_) | Err(ParseError::Help) => true,
            Err(_) => mentioned && !usage.next(&words).is_empty(),
        }
    }

    #[test]
    fn documented_command_lines_parse() {
        let examples = flynn_documents::documented_commands("flynn");
        // Words in braces are filled in when the text is printed.
        let examples =
            examples.iter().filter(|example| !example.words.first().is_some_and(|word| word.starts_with('{')));
        let invalid = examples.filter(|example| !accepts(&example.words, example.is_partial));
        let invalid: Vec<_> =
            invalid.map(|example| format!("{}: flynn {}", example.location, example.words.join(" "))).collect();
        assert!(invalid.is_empty(), "these lines are refused:\n{}", invalid.join("\n"));
    }

    /// Returns all subcommands of a usage that start with `words`.
    fn verbs(usage: &Usage, words: Vec<String>) -> Vec<Vec<String>> {
        let next = usage.next(&words);
        let is_verb = |word: &&&str| !word.starts_with(['<', '-']);
        let longer = next.iter().filter(is_verb).flat_map(|word| {
            let more = words.iter().cloned().chain([(*word).to_owned()]);
            verbs(usage, more.collect())
        });
        let mut verbs: Vec<_> = longer.collect();
        if usage.read(&words, Order::Anywhere).is_ok() || next.iter().any(|word| word.starts_with('<')) {
            verbs.push(words);
        }
        verbs
    }

    #[test]
    fn every_command_is_shown_with_what_it_prints_in_a_real_cluster() {
        let shown =
            flynn_documents::CLIENT_PAGES.into_iter().flat_map(|(_, page)| flynn_documents::console_examples(page));
        let mut typed = std::collections::BTreeSet::new();
        for words in shown.flat_map(|shown| flynn_documents::calls("flynn", &shown.command)) {
            let program = help::program_usage().read(&words, Order::OptionsFirst).expect("a command line");
            let name = program.value("<command>").unwrap_or_default();
            let Line { command, words, .. } = Line::read(name, &program.values("<args>")).expect("a command");
            let read = Usage::of(command.name, command.help).read(&words, command.order).expect(command.name);
            typed.insert((command.name, read.command().join(" ")));
        }
        let all = ALL.iter().flat_map(|command| {
            let usage = Usage::of(command.name, command.help);
            verbs(&usage, Vec::new()).into_iter().map(|verb| (command.name, verb.join(" ")))
        });
        let missing: Vec<_> = all.filter(|verb| !typed.contains(verb)).collect();
        assert!(
            missing.is_empty(),
            "docs/reference/commands.md or test/documents/client.md must show these: {missing:?}"
        );
    }

    #[test]
    fn every_help_text_can_be_read_and_has_a_summary() {
        for command in ALL {
            let _ = Usage::of(command.name, command.help);
            assert!(command.help.starts_with(&format!("usage: flynn {}", command.name)), "{}", command.name);
            assert!(command.help.ends_with('\n') && !command.help.ends_with("\n\n"), "{}", command.name);
            assert!(help::summary(command).len() > 5, "{}", command.name);
            let long = command.help.lines().find(|line| line.chars().count() > 100);
            assert_eq!(long, None, "{}", command.name);
        }
    }
}
