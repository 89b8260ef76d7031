//! Expands variables and removes quotes (`docs.docker.com/reference/dockerfile`, "Environment replacement").

use regex::{NoExpand, Regex};

/// Limits the nesting of `${…}`, and with it the recursion.
const MAX_DEPTH: usize = 32;
/// The operators of `${…}`. A longer one precedes its prefix.
const OPERATORS: [&str; 12] = [":-", ":+", ":?", "-", "+", "?", "##", "#", "%%", "%", "//", "/"];

/// Returns the value of a variable, if it is set.
type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Expands a word's variables, which `value` looks up, and removes its quotes.
///
/// # Errors
/// Fails on an unclosed brace, an unsupported form of `${…}`, or a required variable without a value.
pub(crate) fn expand(word: &str, value: Lookup<'_>) -> Result<String, String> {
    expand_word(word, value, false)
}

/// A pattern keeps its backslashes, which escape its wildcards.
fn expand_word(word: &str, value: Lookup<'_>, is_pattern: bool) -> Result<String, String> {
    let mut out = String::new();
    let mut quote = None;
    let mut rest = word;
    while let Some(c) = rest.chars().next() {
        rest = &rest[c.len_utf8()..];
        match (quote, c) {
            (None, '"' | '\'') => quote = Some(c),
            (Some(open), c) if c == open => quote = None,
            (Some('\''), c) => out.push(c),
            (_, '\\') => {
                let next = rest.chars().next();
                // Inside double quotes, a backslash escapes only these characters.
                if is_pattern || (quote.is_some() && !matches!(next, Some('"' | '$' | '\\'))) {
                    out.push('\\');
                }
                out.extend(next);
                rest = &rest[next.map_or(0, char::len_utf8)..];
            }
            (_, '$') => {
                let (text, after) = variable(rest, value)?;
                out += &text;
                rest = after;
            }
            (_, c) => out.push(c),
        }
    }
    Ok(out)
}

/// Expands variables but keeps quotes.
pub(crate) fn expand_text(text: &str, value: Lookup<'_>) -> Result<String, String> {
    let mut out = String::new();
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        let before = &rest[..at];
        let after = &rest[at + 1..];
        if let Some(before) = before.strip_suffix('\\') {
            out.extend([before, "$"]);
            rest = after;
            continue;
        }
        out += before;
        let (text, after) = variable(after, value)?;
        out += &text;
        rest = after;
    }
    Ok(out + rest)
}

fn name(text: &str) -> (&str, &str) {
    let end = text.find(|c: char| !(c.is_ascii_alphanumeric() || c == '_')).unwrap_or(text.len());
    text.split_at(end)
}

/// Expands the variable after a `$`. Returns its value and the remaining text.
fn variable<'a>(text: &'a str, value: Lookup<'_>) -> Result<(String, &'a str), String> {
    let Some(braced) = text.strip_prefix('{') else {
        let (name, rest) = name(text);
        return Ok(if name.is_empty() { ("$".to_owned(), rest) } else { (value(name).unwrap_or_default(), rest) });
    };
    let unknown =
        || format!("${{{} is not a supported variable reference", braced.split('}').next().unwrap_or_default());
    let (name, rest) = name(braced);
    if let Some(rest) = rest.strip_prefix('}') {
        return Ok((value(name).unwrap_or_default(), rest));
    }
    let operator = OPERATORS.into_iter().find(|operator| rest.starts_with(operator)).ok_or_else(unknown)?;
    let (word, rest) = split_at_top_level(&rest[operator.len()..], '}').ok_or_else(unknown)?;
    // With a colon, an empty variable counts as unset.
    let current = value(name).filter(|current| !(operator.starts_with(':') && current.is_empty()));
    let text = match (operator.trim_start_matches(':'), current) {
        ("-" | "?", Some(current)) => current,
        ("-", None) | ("+", Some(_)) => expand(word, value)?,
        ("?", None) if word.is_empty() => return Err(format!("{name}: must be set")),
        ("?", None) => return Err(format!("{name}: {}", expand(word, value)?)),
        (_, None) => String::new(),
        (operator, Some(current)) => replace(&current, operator, word, value)?,
    };
    Ok((text, rest))
}

/// Removes a prefix (`#`, `##`) or a suffix (`%`, `%%`), or replaces the first match (`/`) or all of them (`//`).
fn replace(text: &str, operator: &str, word: &str, value: Lookup<'_>) -> Result<String, String> {
    let (pattern, replacement) = match split_at_top_level(word, '/') {
        Some(parts) if operator.starts_with('/') => parts,
        _ => (word, ""),
    };
    let pattern = expand_word(pattern, value, true)?;
    let compile = |source: String| {
        Regex::new(&format!("(?s){source}")).map_err(|_| format!("the pattern after {operator} is too long"))
    };
    let longest = to_regex(&pattern, ".*");
    Ok(match operator {
        "#" => compile(format!("^{}", to_regex(&pattern, ".*?")))?.replace(text, "").into_owned(),
        "##" => compile(format!("^{longest}"))?.replace(text, "").into_owned(),
        "%" => compile(format!("^(.*){longest}$"))?.replace(text, "$1").into_owned(),
        "%%" => compile(format!("{longest}$"))?.replace(text, "").into_owned(),
        _ if pattern.is_empty() => text.to_owned(),
        _ => {
            let limit = usize::from(operator == "/"); // 0 means all
            compile(longest)?.replacen(text, limit, NoExpand(&expand(replacement, value)?)).into_owned()
        }
    })
}

/// Translates a pattern with `*`, `?` and backslash escapes. `star` is the expression for `*`.
fn to_regex(pattern: &str, star: &str) -> String {
    let mut out = String::new();
    let mut characters = pattern.chars();
    while let Some(c) = characters.next() {
        match c {
            '*' => out += star,
            '?' => out.push('.'),
            '\\' => out += &regex::escape(&characters.next().unwrap_or(c).to_string()),
            c => out += &regex::escape(&c.to_string()),
        }
    }
    out
}

/// Splits at the first `separator` that is neither escaped nor inside braces.
fn split_at_top_level(text: &str, separator: char) -> Option<(&str, &str)> {
    let mut depth = 0_usize;
    let mut characters = text.char_indices();
    while let Some((at, c)) = characters.next() {
        match c {
            c if c == separator && depth == 0 => return Some((&text[..at], &text[at + 1..])),
            '\\' => drop(characters.next()),
            '{' if depth == MAX_DEPTH => return None,
            '{' => depth += 1,
            '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    None
}
