//! Expands variables and removes quotes.

/// Expands a word's variables, which `value` looks up, and removes its quotes.
///
/// # Errors
/// Fails on an unclosed brace or an unsupported form of `${…}`.
pub(crate) fn expand(word: &str, value: &dyn Fn(&str) -> Option<String>) -> Result<String, String> {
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
                if quote.is_some() && !matches!(next, Some('"' | '$' | '\\')) {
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
pub(crate) fn expand_text(text: &str, value: &dyn Fn(&str) -> Option<String>) -> Result<String, String> {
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
fn variable<'a>(text: &'a str, value: &dyn Fn(&str) -> Option<String>) -> Result<(String, &'a str), String> {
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
    let (operator, rest) = rest.split_at_checked(2).ok_or_else(unknown)?;
    let end = closing(rest).ok_or_else(unknown)?;
    let other = &rest[..end];
    let rest = &rest[end + 1..];
    let defined = value(name).filter(|value| !value.is_empty());
    let text = match (operator, defined) {
        (":-", Some(value)) => value,
        (":-", None) | (":+", Some(_)) => expand(other, value)?,
        (":+", None) => String::new(),
        _ => return Err(unknown()),
    };
    Ok((text, rest))
}

/// Returns the position of the matching closing brace.
fn closing(text: &str) -> Option<usize> {
    let mut depth = 0;
    for (at, c) in text.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 0 => return Some(at),
            '}' => depth -= 1,
            _ => {}
        }
    }
    None
}
