//! Understands the spellings that people know from Heroku. A line that is valid as it stands keeps its meaning.

use crate::commands::{self, Command};
use crate::counterparts::counterpart;
use crate::failure::Failure;
use crate::usage::{Order, Usage};

/// Commands that take the same arguments as ours. Any other `a:b` is read as `a b`.
const ALIASES: &[(&str, &str)] = &[
    ("addons", "resource"),
    ("addons:add", "resource add"),
    ("addons:create", "resource add"),
    ("apps:create", "create"),
    ("apps:info", "info"),
    ("apps:open", "open"),
    ("apps:rename", "rename"),
    ("auth:login", "login"),
    ("auth:logout", "logout"),
    ("auth:whoami", "whoami"),
    ("config", "env"),
    ("config:add", "env set"),
    ("config:remove", "env unset"),
    ("domains", "route"),
    ("domains:add", "route add http"),
    ("dyno:restart", "restart"),
    ("dyno:scale", "scale"),
    ("git:remote", "remote add"),
    ("logs", "log"),
    ("pg:promote", "resource promote"),
    ("pipelines:promote", "promote"),
    ("ps:kill", "kill"),
    ("ps:restart", "restart"),
    ("ps:scale", "scale"),
    ("ps:stop", "kill"),
    ("psql", "pg psql"),
    ("releases", "release --wide"),
    ("releases:info", "release show"),
    ("releases:rollback", "release rollback"),
    ("rollback", "release rollback"),
    ("run:detached", "run -d"),
];

/// The options of `heroku pg:psql`, which psql has too.
const PSQL_OPTIONS: [&str; 4] = ["-c", "--command", "-f", "--file"];

/// A command with its words in our spelling.
pub(crate) struct Line {
    pub(crate) command: &'static Command,
    pub(crate) words: Vec<String>,
    /// From an option after the command.
    pub(crate) app: Option<String>,
}

impl Line {
    pub(crate) fn read(name: &str, rest: &[&str]) -> Result<Self, Failure> {
        let expanded = expand(name);
        let command = commands::find(expanded[0])?;
        let words = expanded[1..].iter().chain(rest).map(|word| (*word).to_owned()).collect();
        let mut line = Self { command, words, app: None };

        // This comes first, because `-a` is searched for only in a line that is still invalid.
        if command.name == "run" && !line.is_valid() {
            line.drop_exit_code_option();
        }

        // `flynn scale -a shop` parses, with `-a` for `--all`, but has always been an error.
        let is_scale_of_app = command.name == "scale" && line.words.iter().any(|word| !word.starts_with('-'));
        let is_ours = name == command.name;
        if !line.is_valid() || is_scale_of_app || (!is_ours && matches!(command.order, Order::Anywhere)) {
            line.take_app_option();
        }
        if !line.is_valid() {
            line.translate_options();
        }
        if let ("resource", Some(provider)) = (command.name, line.words.get_mut(1))
            && let Some(ours) = flynn_types::engine::provider_of_addon(provider)
        {
            ours.clone_into(provider);
        }
        Ok(line)
    }

    fn is_valid(&self) -> bool {
        Usage::of(self.command.name, self.command.help).read(&self.words, self.command.order).is_ok()
    }

    fn take_app_option(&mut self) {
        // After `--`, and in the command of `flynn run`, options belong to another program.
        let own = self.words.iter().take_while(|word| *word != "--").count();
        let mut candidates: Vec<_> = (0..own).collect();
        if matches!(self.command.order, Order::Anywhere) {
            candidates.reverse();
        }
        for at in candidates {
            let value = self.words.get(at + 1).filter(|value| !value.starts_with('-') && !value.contains('='));
            let (app, length) = match (self.words[at].as_str(), value) {
                ("-a" | "--app", Some(value)) => (value.as_str(), 2),
                (word, _) => (word.strip_prefix("--app=").unwrap_or_default(), 1),
            };
            if !app.is_empty() {
                self.app = Some(app.to_owned());
                self.words.drain(at..at + length);
                return;
            }
        }
    }

    fn translate_options(&mut self) {
        let last = self.words.len().saturating_sub(1);
        for (at, word) in self.words.iter_mut().enumerate().filter(|_| self.command.name == "log") {
            if word == "--tail" || (word == "-t" && at == last) {
                "--follow".clone_into(word);
            }
        }
        if self.command.name == "pg" && self.words.first().is_some_and(|verb| verb == "psql") {
            self.separate_psql_options();
        }
        if self.command.name == "run" {
            self.drop_exit_code_option();
        }
    }

    /// `flynn run` always exits with the command's status, which `heroku run` does only with this option.
    fn drop_exit_code_option(&mut self) {
        let mut is_option = true;
        self.words.retain(|word| {
            is_option &= word.starts_with('-') && word != "--";
            !(is_option && (word == "-x" || word == "--exit-code"))
        });
    }

    /// Adds the `--` that belongs before psql's own options.
    fn separate_psql_options(&mut self) {
        let mut names = self.words.iter().map(|word| word.split('=').next().unwrap_or_default());
        if let Some(start) = names.position(|name| PSQL_OPTIONS.contains(&name)) {
            self.words.insert(start, "--".to_owned());
        }
    }
}

/// Returns at least one word.
fn expand(name: &str) -> Vec<&str> {
    let alias = |name: &str| ALIASES.iter().find(|(theirs, _)| *theirs == name).map(|(_, ours)| *ours);
    match (alias(name), name.split_once(':')) {
        (Some(ours), _) => ours.split(' ').collect(),
        (None, Some((topic, verb))) if counterpart(name).is_none() => {
            let ours = alias(topic).unwrap_or(topic).split(' ').next().unwrap_or(topic);
            let has_verb = |command: &Command| Usage::of(command.name, command.help).next(&[]).contains(&verb);
            if commands::find(ours).is_ok_and(has_verb) { vec![ours, verb] } else { vec![name] }
        }
        _ => vec![name],
    }
}

/// Rewrites `--app` at the start of a command line.
pub(crate) fn with_short_app_option(words: &[String]) -> Vec<String> {
    let mut words = words.to_vec();
    if let Some(first) = words.first_mut().filter(|first| *first == "--app" || first.starts_with("--app=")) {
        *first = first.replacen("--app", "-a", 1).replacen('=', "", 1);
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> (String, Option<String>) {
        let words: Vec<_> = text.split(' ').collect();
        let line = Line::read(words[0], &words[1..]).unwrap();
        assert!(line.is_valid(), "{text}");
        (format!("{} {}", line.command.name, line.words.join(" ")).trim().to_owned(), line.app)
    }

    #[test]
    fn a_user_types_the_commands_of_heroku() {
        for (theirs, ours) in [
            ("logs --tail -a shop", "log --follow"),
            ("logs -t --app=shop", "log --follow"),
            ("config:set A=b --app shop", "env set A=b"),
            ("ps:scale web=2 -a shop", "scale web=2"),
            ("ps -a shop", "ps"),
            ("ps -a -a shop", "ps -a"),
            ("maintenance:on -a shop", "maintenance on"),
            ("pg:psql -a shop -c TABLE", "pg psql -- -c TABLE"),
            ("pg:psql -f query.sql -a shop", "pg psql -- -f query.sql"),
            ("pg:psql -a shop --resource OLD --file=query.sql", "pg psql --resource OLD -- --file=query.sql"),
            ("addons:create heroku-postgresql:essential-0 -a shop", "resource add postgres"),
            ("run -a shop ls -a folder", "run ls -a folder"),
            ("run --exit-code -a shop -- rake -x", "run -- rake -x"),
            ("run -a shop -x ls -x", "run ls -x"),
        ] {
            assert_eq!(read(theirs), (ours.to_owned(), Some("shop".to_owned())));
        }
    }

    #[test]
    fn the_option_for_the_exit_code_does_not_take_the_app_from_the_command() {
        assert_eq!(read("run -x ls -a folder"), ("run ls -a folder".to_owned(), None));
        assert_eq!(read("run -x --exit-code ./sync --app shop"), ("run ./sync --app shop".to_owned(), None));
    }

    #[test]
    fn lines_that_had_a_meaning_keep_it() {
        for line in ["ps -a", "ps -a -t web", "scale -a", "run ls -a folder", "pg psql -- -a shop", "log -t web"] {
            assert_eq!(read(line), (line.to_owned(), None));
        }
    }
}
