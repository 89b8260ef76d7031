//! Output: data goes to stdout, messages go to stderr.

use std::io::{self, IsTerminal as _, Write as _};

use serde::Serialize;

use crate::failure::Failure;

/// The exit status of a process killed by SIGPIPE.
pub(crate) const BROKEN_PIPE_STATUS: u8 = 141;

/// Prints data verbatim. A closed pipe ends the command without a message.
pub(crate) fn print(data: &str) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    let printed = stdout.write_all(data.as_bytes()).and_then(|()| stdout.flush());
    printed.map_err(|err| match err.kind() {
        io::ErrorKind::BrokenPipe => Failure::Exit(BROKEN_PIPE_STATUS),
        _ => Failure::new(format!("write the output: {err}")),
    })
}

/// Prints a line of data.
pub(crate) fn print_line(line: &str) -> Result<(), Failure> {
    print(&format!("{line}\n"))
}

/// Prints a message to stderr.
pub(crate) fn message(line: &str) {
    crate::progress::clear();
    let _ = writeln!(io::stderr(), "{line}"); // a failure of stderr cannot be reported
}

/// An object on one line, as existing clients write it: `<`, `>` and `&` are escaped.
pub(crate) fn print_json(object: &impl Serialize) -> Result<(), Failure> {
    let text = serde_json::to_string(object).map_err(|err| Failure::new(err.to_string()))?;
    print_line(&text.replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026"))
}

/// The meaning of a text, shown as a colour on terminals. Colour is never the only indicator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Style {
    #[default]
    Plain,
    Good,
    Bad,
    /// In progress.
    Busy,
    Header,
    /// An ANSI colour from [`PALETTE`].
    Ansi(u8),
}

/// Colours that distinguish names. Excludes red and those that are invisible on some terminals.
const PALETTE: [u8; 5] = [36, 32, 35, 33, 34];

impl Style {
    /// Returns a stable colour for a name.
    pub(crate) fn for_name(name: &str) -> Self {
        let sum = name.bytes().fold(0_usize, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
        Self::Ansi(PALETTE[sum % PALETTE.len()])
    }

    /// The text in its colour.
    pub(crate) fn paint(self, text: &str) -> String {
        let code = match self {
            Self::Plain => return text.to_owned(),
            Self::Good => 32,
            Self::Bad => 31,
            Self::Busy => 33,
            Self::Header => 1,
            Self::Ansi(code) => code,
        };
        if text.is_empty() { String::new() } else { format!("\x1b[{code}m{text}\x1b[0m") }
    }
}

pub(crate) fn stdout_has_colours() -> bool {
    io::stdout().is_terminal() && wants_colours()
}

pub(crate) fn stderr_has_colours() -> bool {
    io::stderr().is_terminal() && wants_colours()
}

/// See no-color.org.
fn wants_colours() -> bool {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    set("NO_COLOR").is_none() && set("TERM").is_none_or(|term| term != "dumb")
}

pub(crate) fn stderr_is_terminal() -> bool {
    io::stderr().is_terminal()
}
