//! Parses `.env` files. Variables in values are not expanded: a `$` in a password stays a `$`.

/// An invalid line. The message omits its text, which may be a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct SyntaxError {
    pub(crate) line: usize,
    pub(crate) reason: &'static str,
}

/// Returns the `NAME=value` pairs in their order. Quoted values may span lines; only double quotes have escapes.
///
/// # Errors
/// Fails at the first line that is neither a variable, a comment nor empty.
pub fn parse(text: &str) -> Result<Vec<(String, String)>, SyntaxError> {
    let mut variables = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let after = if rest.starts_with('#') {
            split_line(rest).1
        } else {
            let line = || text[..text.len() - rest.len()].matches('\n').count() + 1;
            let (name, value, after) = variable(rest).map_err(|reason| SyntaxError { line: line(), reason })?;
            variables.push((name.to_owned(), value));
            after
        };
        rest = after.trim_start();
    }
    Ok(variables)
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// Returns the name and value at the start of `text`, and the lines after them.
fn variable(text: &str) -> Result<(&str, String, &str), &'static str> {
    const EXPECTED: &str = "expected NAME=value";
    let (name, rest) = text.split_once('=').ok_or(EXPECTED)?;
    let name = name.strip_prefix("export ").unwrap_or(name).trim_matches([' ', '\t']);
    if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "_.-".contains(c)) {
        return Err(EXPECTED);
    }
    let (value, after) = match rest.trim_start_matches([' ', '\t']).split_at_checked(1) {
        Some(("'", quoted)) => quoted.split_once('\'').map(|(value, after)| (value.to_owned(), after)),
        Some(("\"", quoted)) => unescape(quoted),
        _ => {
            let (line, after) = split_line(rest);
            let comment = line.match_indices('#').find(|(at, _)| line[..*at].ends_with([' ', '\t']));
            let value = comment.map_or(line, |(at, _)| &line[..at]);
            return Ok((name, value.trim().to_owned(), after));
        }
    }
    .ok_or("the quote is not closed")?;
    let (trailer, after) = split_line(after);
    let trailer = trailer.trim();
    if trailer.is_empty() || trailer.starts_with('#') {
        Ok((name, value, after))
    } else {
        Err("text follows the closing quote")
    }
}

/// Returns the value up to the closing double quote, and the text after it. Unknown escapes stay as they are.
fn unescape(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut characters = text.chars();
    loop {
        match characters.next()? {
            '"' => return Some((value, characters.as_str())),
            '\\' => match characters.next()? {
                'n' => value.push('\n'),
                'r' => value.push('\r'),
                't' => value.push('\t'),
                c @ ('"' | '\\' | '$') => value.push(c),
                c => value.extend(['\\', c]),
            },
            c => value.push(c),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_written() {
        for (text, value) in [
            ("A=1", "1"),
            ("# note\n\n  export A = two words  # why\n", "two words"),
            ("A=", ""),
            ("A= # none", ""),
            ("A=#fff", "#fff"),
            ("A=pa$$word${HOME}=it's", "pa$$word${HOME}=it's"),
            ("A=ü", "ü"),
            (r"A='a\nb # c' # why", r"a\nb # c"),
            (r#"A="a\nb \"c\" C:\data""#, "a\nb \"c\" C:\\data"),
            ("A=\"-----BEGIN\nB=2\n-----END\"\n", "-----BEGIN\nB=2\n-----END"),
        ] {
            assert_eq!(parse(text), Ok(vec![("A".into(), value.into())]), "{text}");
        }
    }

    #[test]
    fn errors_name_the_line_but_not_its_text() {
        for (text, message) in [
            ("A='1\n2'\nsecret\nB=2", "line 3: expected NAME=value"),
            ("\n=secret", "line 2: expected NAME=value"),
            ("A=\"secret\nB=2", "line 1: the quote is not closed"),
            ("A='sec'ret", "line 1: text follows the closing quote"),
        ] {
            assert_eq!(parse(text).unwrap_err().to_string(), message);
        }
    }

    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..Default::default()
        })]

        #[test]
        fn any_quoted_value_reads_back(value in "[a-cü#$='\"\\\\ \n]{0,20}") {
            let text = format!("A=\"{}\"\nB=1", value.replace('\\', r"\\").replace('"', "\\\""));
            assert_eq!(parse(&text), Ok(vec![("A".into(), value), ("B".into(), "1".into())]));
        }

        #[test]
        fn no_text_makes_the_parser_panic(text in "[Aü#='\"\\\\ \n]{0,20}") {
            let _ = parse(&text);
        }
    }
}
