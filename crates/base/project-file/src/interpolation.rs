//! Replaces `$NAME`, `${NAME}`, `${NAME:-default}` and the other forms of the Compose specification.

use std::collections::BTreeMap;

use crate::reader::{Position, Reader, Result};

const MAX_DEPTH: usize = 16;

pub(crate) struct Interpolation<'a, 'b> {
    pub(crate) reader: &'a mut Reader<'b>,
    /// Further variables, which the project's own override.
    pub(crate) local: &'a BTreeMap<String, String>,
    /// A variable without a value is an error instead of an empty text.
    pub(crate) is_strict: bool,
    pub(crate) at: &'a Position,
}

pub(crate) fn is_name_letter(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

impl Interpolation<'_, '_> {
    pub(crate) fn expand(mut self, text: &str) -> Result<String> {
        self.expand_at(text, 0)
    }

    fn expand_at(&mut self, mut text: &str, depth: usize) -> Result<String> {
        if depth > MAX_DEPTH {
            return Err(self.at.says(format!("variables are nested more than {MAX_DEPTH} levels deep")));
        }

        let mut expanded = String::new();
        while let Some((before, after)) = text.split_once('$') {
            let (value, rest) = if let Some(inner) = after.strip_prefix('{') {
                let end =
                    closing_brace(inner).ok_or_else(|| self.at.says("${ is not closed: write $$ for a dollar sign"))?;
                (self.evaluate(&inner[..end], depth)?, &inner[end + 1..])
            } else if !self.is_strict
                && after.starts_with(|first: char| is_name_letter(first) && !first.is_ascii_digit())
            {
                let (name, rest) = after.split_at(after.find(|letter| !is_name_letter(letter)).unwrap_or(after.len()));
                (self.evaluate(name, depth)?, rest)
            } else {
                ("$".to_owned(), after.strip_prefix('$').unwrap_or(after))
            };

            self.reader.spend(value.len(), self.at)?;
            expanded += before;
            expanded += &value;
            text = rest;
        }
        Ok(expanded + text)
    }

    fn evaluate(&mut self, expression: &str, depth: usize) -> Result<String> {
        // Names such as `main-db.url` have no operator.
        let is_whole_name = self.local.contains_key(expression);
        let end = expression.find(|letter| !is_name_letter(letter)).filter(|_| !is_whole_name);
        let (name, operation) = expression.split_at(end.unwrap_or(expression.len()));

        let mut value = self.reader.variable(name).or(self.local.get(name)).cloned();
        if operation.starts_with(':') {
            value = value.filter(|value| !value.is_empty());
        }

        let advice = self.reader.advice_for(name);
        match (operation.strip_prefix(':').unwrap_or(operation).split_at_checked(1), value) {
            (Some(("-" | "?", _)), Some(value)) => Ok(value),
            (Some(("-", other)), None) | (Some(("+", other)), Some(_)) => self.expand_at(other, depth + 1),
            (Some(("+", _)), None) => Ok(String::new()),
            (Some(("?", message)), None) => {
                let message = if message.is_empty() { String::new() } else { format!(" ({message:.200})") };
                Err(self.at.says(format!("the variable {name} needs a value{message}: {advice}")))
            }
            _ if name.is_empty() || !operation.is_empty() => {
                Err(self.at.says(format!("${{{expression:.60}}} names no variable: write $$ for a dollar sign")))
            }
            (_, Some(value)) => Ok(value),
            (_, None) if self.is_strict => Err(self.at.says(format!("the variable {name} has no value: {advice}"))),
            (_, None) => {
                self.reader.note(self.at, format!("the variable {name} is not set, and counts as empty"));
                Ok(String::new())
            }
        }
    }
}

/// Returns the position of the brace that ends an expression. A default may have braces of its own.
pub(crate) fn closing_brace(text: &str) -> Option<usize> {
    let mut open = 0_usize;
    for (position, letter) in text.char_indices() {
        match letter {
            '{' => open += 1,
            '}' if open == 0 => return Some(position),
            '}' => open -= 1,
            _ => {}
        }
    }
    text.rfind('}')
}
