//! `flynn completion`

use super::help::summary;
use super::{ALL, Command, ps};
use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::usage::{Arguments, Usage};

pub(super) const HELP: &str = "usage: flynn completion bash
       flynn completion zsh
       flynn completion fish
       flynn completion words [-d] [--] [<word>...]

Print a shell completion script for commands, apps, process types and routes

bash:  echo 'source <(flynn completion bash)' >> ~/.bashrc
zsh:   echo 'source <(flynn completion zsh)' >> ~/.zshrc
fish:  flynn completion fish > ~/.config/fish/completions/flynn.fish

`words` prints the completions of the last <word>.

Options:
  -d, --describe  add a description after a tab
";

// Falls back to file names if there are no candidates.

const BASH: &str = r#"_flynn() {
  local word
  COMPREPLY=()
  while IFS= read -r word; do
    printf -v word %q "$word"
    COMPREPLY+=("$word")
  done <<<"$(flynn completion words -- "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)"
  if [[ ${COMPREPLY[0]} == "''" ]]; then COMPREPLY=(); fi
  if [[ ${COMPREPLY[0]-} == *= ]]; then compopt -o nospace 2>/dev/null; fi
}
complete -o default -F _flynn flynn
"#;

const ZSH: &str = r#"_flynn() {
  local -a found open
  local word about
  while IFS=$'\t' read -r word about; do
    if [[ $word == *= ]]; then open+=("$word"); else found+=("${word//:/\\:}${about:+:$about}"); fi
  done < <(flynn completion words -d -- "${(@)words[2,CURRENT]}" 2>/dev/null)
  if (( $#open )); then compadd -S '' -a open
  elif (( $#found )); then _describe flynn found
  else _files; fi
}
(( $+functions[compdef] )) || { autoload -Uz compinit && compinit }
compdef _flynn flynn
"#;

const FISH: &str = "function __flynn
  set -l found (flynn completion words -d -- (commandline -opc)[2..] (commandline -ct) 2>/dev/null)
  if set -q found[1]
    printf '%s\\n' $found
  else
    __fish_complete_path (commandline -ct)
  end
end
complete -c flynn -f -a '(__flynn)'
";

/// A completion and its description, which may be empty.
type Candidate = (String, &'static str);

pub(super) async fn run(_: &Context, arguments: &Arguments) -> Result<(), Failure> {
    match arguments.command()[..] {
        ["bash"] => output::print(BASH),
        ["zsh"] => output::print(ZSH),
        ["fish"] => output::print(FISH),
        _ => {
            let words: Vec<_> = arguments.values("<word>").into_iter().map(str::to_owned).collect();
            let (last, before) = words.split_last().map_or(("", &[][..]), |(last, before)| (last.as_str(), before));
            let mut found = candidates(before, last).await;
            found.retain(|(word, _)| word.starts_with(last));
            found.sort();
            found.dedup();
            let describes = arguments.has("--describe");
            let line = |(word, about): &Candidate| {
                if describes && !about.is_empty() { format!("{word}\t{about}\n") } else { format!("{word}\n") }
            };
            output::print(&found.iter().map(line).collect::<String>())
        }
    }
}

/// Returns the completions after these words. A cluster that does not respond quickly contributes none.
async fn candidates(before: &[String], last: &str) -> Vec<Candidate> {
    let mut app = None;
    let mut cluster = None;
    let mut rest = before;
    loop {
        match rest {
            [option] if option == "-a" => return values(&Context::new(None, cluster), "", "<app>").await,
            [option] if option == "-c" => return values(&Context::new(None, None), "", "<cluster-name>").await,
            [option, value, remaining @ ..] if option == "-a" => (app, rest) = (Some(value.clone()), remaining),
            [option, value, remaining @ ..] if option == "-c" => (cluster, rest) = (Some(value.clone()), remaining),
            _ => break,
        }
    }
    let Some((name, words)) = rest.split_first() else {
        let listed = ALL.iter().filter(|command| command.listed);
        return listed.map(|command| (command.name.to_owned(), summary(command))).collect();
    };
    let Some(command) = ALL.iter().find(|command| command.name == name) else { return Vec::new() };
    let usage = Usage::of(command.name, command.help);
    let context = Context::new(app, cluster);
    if let Some(value) = usage.value(words) {
        return values(&context, command.name, value).await;
    }
    if last.starts_with('-') {
        let described = |option: String| {
            let text = about(command.help, &option);
            (option, text)
        };
        return usage.options().map(described).collect();
    }
    let mut found = Vec::new();
    for next in usage.next(words).into_iter().filter(|next| !next.starts_with('-')) {
        if next.starts_with('<') {
            found.extend(values(&context, command.name, next).await);
        } else {
            found.push((next.to_owned(), ""));
        }
    }
    found
}

/// Returns the description of an option in a help text.
fn about(help: &'static str, option: &str) -> &'static str {
    let names = |line: &&str| line.starts_with('-') && line.split([' ', ',', '=']).any(|name| name == option);
    let line = help.lines().map(str::trim).find(names);
    line.and_then(|line| line.split_once("  ")).map_or("", |(_, text)| text.trim())
}

/// Returns the completions for a placeholder such as `<app>`.
async fn values(context: &Context, command: &str, name: &str) -> Vec<Candidate> {
    let limit = std::time::Duration::from_secs(2);
    let result = tokio::time::timeout(limit, fetch_values(context, command, name)).await;
    let found = result.ok().and_then(Result::ok).unwrap_or_default();
    found.into_iter().map(|word| (word, "")).collect()
}

async fn fetch_values(context: &Context, command: &str, name: &str) -> Result<Vec<String>, Failure> {
    let listed = |command: &&Command| command.listed && command.name != "help";
    Ok(match (command, name) {
        ("help", "<command>") => ALL.iter().filter(listed).map(|command| command.name.to_owned()).collect(),
        (_, "<cluster-name>") => context.config()?.clusters.into_iter().map(|cluster| cluster.name).collect(),
        (_, "<app>") => context.controller().await?.apps().await?.into_iter().map(|app| app.name).collect(),
        (_, "<provider>") => {
            context.controller().await?.providers().await?.into_iter().map(|provider| provider.name).collect()
        }
        (_, "<job>") | ("log", "<id>") => {
            let jobs = context.controller().await?.jobs(context.app()?).await?;
            jobs.iter()
                .filter(|job| !job.state.unwrap_or_default().is_terminal())
                .map(|job| ps::id(job).to_owned())
                .collect()
        }
        (_, "<type>=<spec>" | "<proc>") | ("log" | "ps", "<type>") => {
            let release = context.controller().await?.app_release(context.app()?).await?.unwrap_or_default();
            let end = if name == "<type>=<spec>" { "=" } else { "" };
            release.processes.into_keys().map(|kind| format!("{kind}{end}")).collect()
        }
        ("env", "<var>") => {
            context.controller().await?.app_release(context.app()?).await?.unwrap_or_default().env.into_keys().collect()
        }
        ("release" | "scale", "<id>") | ("run", "<release>") => {
            context.controller().await?.releases(context.app()?).await?.into_iter().map(|release| release.id).collect()
        }
        ("volume", "<id>") => {
            context.controller().await?.app_volumes(context.app()?).await?.into_iter().map(|volume| volume.id).collect()
        }
        ("route", "<id>") => {
            let routes = context.controller().await?.app_routes(context.app()?).await?;
            routes.iter().map(super::route::id).collect()
        }
        _ => Vec::new(),
    })
}
