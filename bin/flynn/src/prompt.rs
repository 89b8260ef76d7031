//! Prompts for passwords and confirmations.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};

use flynn_attach::RawMode;

use crate::failure::Failure;
use crate::{output, status_line};

/// The bytes that terminals send for Ctrl-C and Backspace.
const INTERRUPT: u8 = 3;
const BACKSPACE: [u8; 2] = [8, 127];

/// Reads a secret from stdin. On a terminal, it prompts and does not echo.
pub(crate) fn secret(question: &str) -> Result<String, Failure> {
    let mut line = Vec::new();
    if io::stdin().is_terminal() {
        status_line::clear();
        // Turn echo off before prompting, so that early keystrokes stay hidden.
        let _raw = RawMode::enter()?;
        write!(io::stderr(), "{question}")?;
        for byte in io::stdin().lock().bytes() {
            match byte? {
                b'\r' | b'\n' => break,
                INTERRUPT => return Err(Failure::Exit(130)),
                // Remove a whole UTF-8 character: continuation bytes start with the bits 10.
                byte if BACKSPACE.contains(&byte) => while line.pop().is_some_and(|byte| byte >> 6 == 0b10_u8) {},
                byte => line.push(byte),
            }
        }
        write!(io::stderr(), "\r\n")?;
    } else {
        io::stdin().lock().read_until(b'\n', &mut line)?;
    }
    let text = String::from_utf8_lossy(&line).trim().to_owned();
    if text.is_empty() { Err(Failure::new("there is no password")) } else { Ok(text) }
}

/// Whether a person can see a question and answer it.
pub(crate) fn has_terminal() -> bool {
    io::stdin().is_terminal() && io::stdout().is_terminal()
}

/// Prompts until the user types yes or no. Fails at EOF.
pub(crate) fn confirm(question: &str) -> Result<bool, Failure> {
    let mut prompt = format!("{question} (yes/no): ");
    let mut input = io::stdin().lock();
    loop {
        output::print(&prompt)?;
        let mut line = String::new();
        if input.read_line(&mut line)? == 0 {
            output::print("\n")?;
            return Err(Failure::new("nothing was done: no confirmation was entered; use -y to skip the prompt"));
        }
        status_line::clear();
        for word in line.split_whitespace() {
            match word.to_ascii_lowercase().as_str() {
                "y" | "yes" => return Ok(true),
                "n" | "no" => return Ok(false),
                _ => {}
            }
        }
        prompt = "Please type 'yes' or 'no': ".to_owned();
    }
}
