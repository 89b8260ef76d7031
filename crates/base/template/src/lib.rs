//! Go's text templates, as far as configuration of existing clusters uses them: prefixes of syslog drains, formats of
//! `ps`, the bootstrap manifest.
//!
//! It supports text, comments and `{{- … -}}`; fields, variables, literals, parentheses and pipelines; `if`, `else`,
//! `range`, `with`; the functions `and`, `eq`, `index`, `len`, `ne`, `not`, `or`, `print`, and those a caller adds. The
//! data is JSON. Go's field names (`.Job.HostID`) match keys (`host_id`) by letters and digits alone, ignoring case.
//! Language: <https://pkg.go.dev/text/template>.
//!
//! **Invariant:** no template and no data makes this panic, loop for ever or nest deeper than [`MAX_DEPTH`].

#![forbid(unsafe_code)]

mod eval;
mod lex;
mod parse;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde_json::Value;

/// How deep blocks and parentheses nest.
pub const MAX_DEPTH: usize = 64;

/// Limits the output in bytes, because nested ranges multiply it.
pub const MAX_OUTPUT: usize = 16 << 20;

/// Limits the actions and range iterations of one rendering.
pub const MAX_STEPS: usize = 1_000_000;

/// Why a template cannot be parsed or rendered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    #[error("unclosed action in template {0:?}")]
    Unclosed(String),
    #[error("unterminated quoted text in template action {0:?}")]
    Quote(String),
    #[error("unexpected {found} in template action {action:?}")]
    Unexpected { found: String, action: String },
    #[error("template action {0:?} has no value")]
    Empty(String),
    #[error("template block {0:?} has no end")]
    NoEnd(String),
    #[error("template nests deeper than {MAX_DEPTH} levels")]
    Depth,
    #[error("template makes more than {MAX_OUTPUT} bytes")]
    Output,
    #[error("template takes more than {MAX_STEPS} steps")]
    Steps,
    #[error("template function {0:?} is not known")]
    Function(String),
    #[error("template variable {0:?} is not set")]
    Variable(String),
    #[error("template field {0:?} does not exist")]
    Field(String),
    #[error("template function {name}: {reason}")]
    Call { name: String, reason: String },
}

/// A custom template function.
pub type Function = Box<dyn Fn(&[Value]) -> Result<Value, String> + Send + Sync>;

/// Custom functions and the policy for missing fields.
#[derive(Default)]
pub struct Scope {
    functions: BTreeMap<&'static str, Function>,
    missing: Missing,
}

/// How missing fields are treated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Missing {
    /// They render as empty text and count as false.
    #[default]
    Empty,
    /// They are errors, except for these lower-case names.
    Error { optional: &'static [&'static str] },
}

impl Scope {
    /// The built-in functions only; missing fields are empty.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a function. It overrides a built-in one with the same name.
    #[must_use]
    pub fn function<F>(mut self, name: &'static str, function: F) -> Self
    where
        F: Fn(&[Value]) -> Result<Value, String> + Send + Sync + 'static,
    {
        self.functions.insert(name, Box::new(function));
        self
    }

    /// Sets how missing fields are treated.
    #[must_use]
    pub fn missing(mut self, missing: Missing) -> Self {
        self.missing = missing;
        self
    }
}

/// A parsed template.
#[derive(Clone, Debug, PartialEq)]
pub struct Template {
    nodes: Vec<parse::Node>,
}

impl Template {
    /// # Errors
    /// Fails if the syntax is invalid, or a function is neither built in nor in `scope`.
    pub fn parse(text: &str, scope: &Scope) -> Result<Self, TemplateError> {
        let has_function = |name: &str| eval::BUILT_IN.contains(&name) || scope.functions.contains_key(name);
        parse::parse(text, &has_function).map(|nodes| Self { nodes })
    }

    /// Renders the template with `data` as its dot. `scope` must have the functions that it was parsed with.
    ///
    /// # Errors
    /// Fails if a variable is unset, a function rejects its arguments, a required field is missing, or a limit is
    /// exceeded.
    pub fn render(&self, data: &Value, scope: &Scope) -> Result<String, TemplateError> {
        eval::render(&self.nodes, data, scope)
    }
}
