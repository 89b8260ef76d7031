//! `flynn`: the command-line client for app developers.
//!
//! `commands` has a file per command, and `usage` parses command lines. `context` connects to the cluster, using the
//! configuration in `local` and the tokens of `oauth`. `output` and `table` print results, and `status_line` fills the
//! silences between them. API requests are in
//! `flynn-controller-client`.
//!
//! # The life of a command
//!
//! ```text
//! words ─► usage (help text) ─► commands/<command> ─► controller-client ─► cluster
//!                                    │  ▲
//!           ~/.flynnrc, git remotes ─┘  └─ events, resumed by id: scale, deploy, delete
//! ```
//!
//! Arguments are parsed by the command's help text, so the parser and the help cannot disagree. A long-running command
//! follows events from before its own request, so the command can reconnect at any time.
//!
//! `flynn exec` reaches a socket of the container's process 1, which starts the command with the job's own rights.
//! `flynn cp` and `flynn port-forward` run tools of `flynn-init` in the same way, so these commands need nothing from
//! the image.

#![forbid(unsafe_code)]

mod attach;
mod blobs;
mod browser;
mod commands;
mod context;
mod counterparts;
mod deploy;
mod download;
mod failure;
mod interrupt;
mod jobs;
mod leaf;
mod local;
mod oauth;
mod output;
mod progress;
mod prompt;
mod spellings;
mod status_line;
mod suggest;
mod table;
mod target;
mod text_file;
mod times;
mod usage;
mod usage_hint;

use std::process::ExitCode;

use commands::{Command, help};
use context::Context;
use failure::Failure;
use spellings::Line;
use usage::{Arguments, Order, ParseError, Usage};

/// The commands that wait for the user or for the app's traffic, and so show no status while they are silent.
const SILENT_WHEN_IDLE: [&str; 3] = ["login", "port-forward", "top"];

fn main() -> ExitCode {
    flynn_release::Stamp::install_catalogue();

    let status = match (command_line().and_then(|words| run(&words)), interrupt::status()) {
        (Ok(()), _) => 0,
        // An interrupted command prints no error.
        (Err(_), Some(status)) | (Err(Failure::Exit(status)), None) => status,
        (Err(Failure::Message { text, hint }), None) => {
            output::message(&if output::stderr_is_terminal() { failure::for_people(&text) } else { text });
            // Hints appear only on terminals, because scripts compare the output.
            if let Some(hint) = hint.filter(|_| output::stderr_is_terminal()) {
                output::message(&format!("hint: {hint}"));
            }
            1
        }
    };
    // Exit explicitly: a thread may still be blocked reading stdin.
    std::process::exit(status.into())
}

/// Fails if an argument is not Unicode. Replacing its characters would silently store another value.
fn command_line() -> Result<Vec<String>, Failure> {
    let invalid = |number| Failure::new(format!("argument {number} is not valid UTF-8: set the terminal to UTF-8"));
    let words = std::env::args_os().enumerate().skip(1);
    words.map(|(number, word)| word.into_string().map_err(|_| invalid(number))).collect()
}

fn run(words: &[String]) -> Result<(), Failure> {
    let words = &spellings::with_short_app_option(words);
    let arguments = match read(&help::program_usage(), "flynn", help::PROGRAM, words, Order::OptionsFirst)? {
        Some(arguments) => arguments,
        None => return output::print(&help::program()),
    };
    if arguments.has("--version") {
        return output::print_line(commands::own_version());
    }

    let (typed, rest) = (arguments.value("<command>").unwrap_or_default(), arguments.values("<args>"));
    let Line { command, words, app } = Line::read(typed, &rest).map_err(|unknown| {
        let ours = counterparts::counterpart_of_line(typed, &rest, arguments.value("-a"), arguments.value("-c"));
        ours.map_or(unknown, |ours| commands::spelled_differently(typed, &ours))
    })?;

    let usage = Usage::of(command.name, command.help);
    let name = format!("flynn {}", command.name);
    let Some(read) = read(&usage, &name, command.help, &words, command.order)? else {
        return output::print(command.help);
    };
    let option = |name: &str| arguments.value(name).map(str::to_owned);
    let context = Context::new(app.or_else(|| option("-a")), option("-c"));
    execute(command, &context, &read)
}

/// Parses a command line. Returns `None` if it requests help, and prints the usage if it is invalid.
fn read(usage: &Usage, name: &str, text: &str, words: &[String], order: Order) -> Result<Option<Arguments>, Failure> {
    let mistake = match usage.read(words, order) {
        Ok(arguments) => return Ok(Some(arguments)),
        Err(ParseError::Help) => return Ok(None),
        Err(ParseError::Option(mistake)) => {
            output::print_line(&mistake)?;
            None
        }
        Err(ParseError::NoMatch) if name == "flynn" => Some("`flynn help` lists the commands".to_owned()),
        Err(ParseError::NoMatch) => usage_hint::explain(usage, name, words),
    };
    output::print_line(Usage::lines_of(text))?;
    if let Some(mistake) = mistake.filter(|_| output::stderr_is_terminal()) {
        output::message(&format!("hint: {mistake}"));
    }
    Err(Failure::Exit(1))
}

fn execute(command: &Command, context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    // A single thread starts faster, and no command is CPU-bound.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|err| Failure::new(format!("start: {err}")))?;
    let done = runtime.block_on(async {
        let _pause = SILENT_WHEN_IDLE.contains(&command.name).then(status_line::Pause::begin);
        match status_line::show_during((command.run)(context, arguments)).await {
            Err(failure) => Err(deploy::add_missing_app_hint(context, failure).await),
            done => done,
        }
    });
    runtime.shutdown_background();
    done
}
