//! Progress output.

use std::io::Write;

use chrono::{Local, SecondsFormat, Utc};
use serde_json::{Value, json};

use crate::step::Step;

/// The format of the progress output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Human-readable lines.
    Text,
    /// An object per line.
    Json,
}

/// Prints the progress of steps.
pub struct Report {
    format: Format,
    out: Box<dyn Write + Send>,
}

impl std::fmt::Debug for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Report").field("format", &self.format).finish_non_exhaustive()
    }
}

impl Report {
    pub fn new(format: Format, out: Box<dyn Write + Send>) -> Self {
        Self { format, out }
    }

    pub(crate) fn start(&mut self, step: &Step) {
        let Step { id, action, .. } = step;
        self.print(&format!("{action} {id}"), || json!({"id": id, "action": action, "state": "start"}));
    }

    /// The text format prints `summary`; the JSON format prints `data`.
    pub(crate) fn done(&mut self, step: &Step, data: Option<&Value>, summary: Option<&str>) {
        let Step { id, action, .. } = step;
        let object = || match data {
            Some(data) => json!({"id": id, "action": action, "data": data, "state": "done"}),
            None => json!({"id": id, "action": action, "state": "done"}),
        };
        match (summary, self.format) {
            (None, Format::Text) => {}
            (summary, _) => self.print(&format!("{action} {id} {}", summary.unwrap_or_default()), object),
        }
    }

    pub(crate) fn info(&mut self, step: &Step, text: &str) {
        let Step { id, action, .. } = step;
        self.print(&format!("{action} {text}"), || json!({"id": id, "action": action, "data": text, "state": "info"}));
    }

    pub(crate) fn error(&mut self, step: &Step, text: &str) {
        let Step { id, action, .. } = step;
        let object = || json!({"id": id, "action": action, "error": text, "state": "error"});
        self.print(&format!("{action} {id} error: {text}"), object);
    }

    /// Prints text without a timestamp, such as the final instructions.
    pub(crate) fn plain(&mut self, text: &str) {
        if self.format == Format::Text {
            let _ = writeln!(self.out, "{text}"); // a closed output does not stop the bootstrap
        }
    }

    fn print(&mut self, line: &str, object: impl FnOnce() -> Value) {
        let result = match self.format {
            Format::Text => writeln!(self.out, "{} {line}", Local::now().format("%H:%M:%S%.6f")),
            Format::Json => {
                let mut object = object();
                object["ts"] = Utc::now().to_rfc3339_opts(SecondsFormat::Micros, true).into();
                writeln!(self.out, "{object}")
            }
        };
        let _ = result.and_then(|()| self.out.flush()); // a closed output does not stop the bootstrap
    }
}
