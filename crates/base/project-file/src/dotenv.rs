//! Reads `.env` files as Compose does. Unlike those of `flynn env`, their values refer to other variables.

use std::collections::BTreeMap;

use crate::interpolation::Interpolation;
use crate::reader::{Position, Reader, Result};

pub(crate) fn parse(reader: &mut Reader<'_>, file: &str, text: &str) -> Result<BTreeMap<String, String>> {
    let mut variables = BTreeMap::new();
    let mut at = Position::start_of(file);
    let mut rest = text;
    while !rest.is_empty() {
        let after = read_variable(reader, rest.trim_start_matches([' ', '\t']), &at, &mut variables)?;
        at.line += rest[..rest.len() - after.len()].matches('\n').count();
        rest = after;
    }
    Ok(variables)
}

/// Reads the line at the start of `text`, or several if they are in quotes. Returns the text after them.
fn read_variable<'t>(
    reader: &mut Reader<'_>,
    text: &'t str,
    at: &Position,
    variables: &mut BTreeMap<String, String>,
) -> Result<&'t str> {
    let text = text.strip_prefix("export ").unwrap_or(text);
    let (line, next_lines) = text.split_once('\n').unwrap_or((text, ""));
    if line.trim().is_empty() || line.starts_with('#') {
        return Ok(next_lines);
    }

    let separator = line.find(['=', ':']);
    let name = line[..separator.unwrap_or(line.len())].trim();
    if name.is_empty() || !name.chars().all(|letter| letter.is_alphanumeric() || "_.-[]".contains(letter)) {
        return Err(at.says("expected NAME=value"));
    }
    let Some(separator) = separator else {
        let inherited = reader.variable(name).cloned();
        variables.extend(inherited.map(|value| (name.to_owned(), value)));
        return Ok(next_lines);
    };

    let start = text[separator + 1..].trim_start_matches([' ', '\t']);
    let (template, rest) = match start.chars().next() {
        Some(quote @ ('"' | '\'')) => unquote(&start[1..], quote).ok_or_else(|| at.says("the quote is not closed"))?,
        _ => (
            line[separator + 1..].trim_start().split(" #").next().unwrap_or_default().trim_end().to_owned(),
            next_lines,
        ),
    };
    let value = Interpolation { reader, local: variables, is_strict: false, at }.expand(&template)?;
    variables.insert(name.to_owned(), value);
    Ok(rest)
}

/// Returns the value up to the closing quote, in which each literal dollar sign is doubled, and the text after the quote.
fn unquote(text: &str, quote: char) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut letters = text.chars();
    loop {
        match (letters.next()?, quote) {
            (letter, _) if letter == quote => return Some((value, letters.as_str())),
            ('\\', _) if letters.as_str().starts_with(quote) => value.extend(letters.next()),
            ('$', '\'') => value += "$$",
            ('\\', '"') => match letters.next()? {
                'n' => value.push('\n'),
                'r' => value.push('\r'),
                't' => value.push('\t'),
                '\\' => value.push('\\'),
                '$' => value += "$$",
                other => value.extend(['\\', other]),
            },
            (letter, _) => value.push(letter),
        }
    }
}
