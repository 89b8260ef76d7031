//! Adds the spaces that YAML demands, but that Docker Compose does without. None of them changes a value.

use yaml_rust2::scanner::ScanError;

/// Returns the text with more spaces at the place of an error, or `None` if the error has another cause.
///
/// The lines of the text end in line feeds only.
pub(crate) fn add_missing(text: &str, error: &ScanError) -> Option<String> {
    let earlier_lines = error.marker().line().checked_sub(1)?;
    let line_start: usize = text.split_inclusive('\n').take(earlier_lines).map(str::len).sum();
    let (column_start, _) = text[line_start..].char_indices().nth(error.marker().col())?;
    let (before, after) = text.split_at(line_start + column_start);

    match error.info() {
        // The parser reports the first two only between brackets, where the indentation has no meaning.
        "invalid indentation"
        | "invalid indentation in flow construct"
        | "':' must be followed by a valid YAML whitespace"
        | "comments must be separated from other tokens by whitespace" => Some(format!("{before} {after}")),
        // A quoted text loses the spaces at the start of its lines.
        "invalid indentation in quoted scalar" => {
            let (quoted, rest) = after.split_at(closing_quote(after)?);
            // After a forgotten quote, this one begins another value. The first refusal then names the right line.
            let ends_value = is_end_of_value(&rest[1..]);
            (ends_value && quoted.contains('\n')).then(|| format!("{before}{}{rest}", quoted.replace('\n', "\n ")))
        }
        _ => None,
    }
}

fn is_end_of_value(rest: &str) -> bool {
    let next = rest.trim_start_matches([' ', '\t']);
    let is_comment = next.starts_with('#') && next.len() < rest.len();
    next.is_empty() || is_comment || next.starts_with(['\n', ',', ']', '}'])
}

/// Returns the position of the quote that closes the one with which the text begins.
fn closing_quote(text: &str) -> Option<usize> {
    let mut letters = text.char_indices().peekable();
    let (_, quote) = letters.next()?;

    while let Some((at, letter)) = letters.next() {
        let escapes_next = match quote {
            '"' => letter == '\\',
            _ => letter == quote && letters.peek().is_some_and(|(_, next)| *next == quote),
        };
        if escapes_next {
            letters.next();
        } else if letter == quote {
            return Some(at);
        }
    }
    None
}
