//! Compares documented output with actual output, allowing for different ids and times.

use std::collections::BTreeMap;

/// Maps the ids and hashes on a page to the actual ones. An id on the page always stands for the same actual id.
#[derive(Clone, Debug, Default)]
pub struct IdMap(BTreeMap<String, String>);

/// A part of a line.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Token {
    Text(String),
    /// An id or a hash.
    Id(String),
    /// A time, an address or a key, which differs on every run and is not referred to again.
    Volatile,
}

/// Stands for any lines.
const ANY: &str = "...";
/// Ages without a number.
const AGES: [&str; 3] = ["Less than a second", "About a minute", "About an hour"];
/// Length of a UUID.
const UUID_LEN: usize = 36;
/// Shortest hash: that of a commit.
const MIN_HASH_LEN: usize = 7;
/// Shortest key in base64.
const MIN_KEY_LEN: usize = 40;

impl IdMap {
    /// Replaces the page's ids in `text` with the actual ones.
    pub fn to_actual(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, (page, actual)| text.replace(page, actual))
    }

    /// Replaces the actual ids in `text` with the page's.
    pub fn to_page(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, (page, actual)| text.replace(actual, page))
    }

    /// Returns whether the output matches the page. If so, records the new ids.
    pub fn matches(&mut self, page: &str, printed: &str) -> bool {
        let (page, printed): (Vec<_>, Vec<_>) = (page.lines().collect(), printed.lines().collect());
        let after = self.clone().match_lines(&page, &printed);
        after.map(|ids| *self = ids).is_some()
    }

    /// Pairs the ids of both texts in order, for output that does not match the page.
    pub fn pair_in_order(&mut self, page: &str, printed: &str) {
        let ids = |text: &str| -> Vec<String> {
            let tokens = text.lines().flat_map(tokens);
            tokens.filter_map(|token| if let Token::Id(name) = token { Some(name) } else { None }).collect()
        };
        for (page, actual) in ids(page).into_iter().zip(ids(printed)) {
            self.0.entry(page).or_insert(actual);
        }
    }

    /// Returns the map extended by the ids in these lines, or `None` if the lines do not match.
    fn match_lines(self, page: &[&str], printed: &[&str]) -> Option<Self> {
        let Some((example, below)) = page.split_first() else { return printed.is_empty().then_some(self) };
        if *example == ANY {
            return (0..=printed.len()).find_map(|others| self.clone().match_lines(below, &printed[others..]));
        }
        let (line, rest) = printed.split_first()?;
        self.match_line(&tokens(example), &tokens(line))?.match_lines(below, rest)
    }

    fn match_line(mut self, page: &[Token], printed: &[Token]) -> Option<Self> {
        if page.len() != printed.len() {
            return None;
        }
        for pair in page.iter().zip(printed) {
            match pair {
                (Token::Id(page), Token::Id(actual)) => {
                    if self.0.entry(page.clone()).or_insert_with(|| actual.clone()) != actual {
                        return None;
                    }
                }
                (page, actual) if page == actual => {}
                _ => return None,
            }
        }
        Some(self)
    }
}

/// Splits a line into tokens. Collapses gaps between columns, because they depend on the widest cell.
fn tokens(line: &str) -> Vec<Token> {
    let mut tokens = Vec::new();
    let line = without_ages(line);
    let words = line.trim_end().split(' ').collect::<Vec<_>>();
    for (at, word) in words.iter().enumerate() {
        if word.is_empty() && at > 0 && words[at - 1].is_empty() {
            continue;
        }
        tokens.extend(word_tokens(word));
        tokens.push(Token::Text(" ".into()));
    }
    tokens
}

fn without_ages(line: &str) -> String {
    let mut out = String::new();
    let mut rest = line;
    while let Some((before, after)) = rest.split_once(" ago") {
        let named = AGES.iter().find_map(|age| before.strip_suffix(age));
        let counted = || {
            let (number, _) = before.rsplit_once(' ')?;
            Some(number.trim_end_matches(|c: char| c.is_ascii_digit()))
        };
        out += named.or_else(counted).unwrap_or(before);
        out += "ago";
        rest = after;
    }
    out + rest
}

fn word_tokens(word: &str) -> Vec<Token> {
    if is_volatile(word) {
        return vec![Token::Volatile];
    }
    let text = |text: &str| Token::Text(text.to_owned());
    let id = (0..word.len()).find(|at| word.get(*at..at + UUID_LEN).is_some_and(is_uuid));
    if let Some(at) = id {
        let mut tokens = vec![text(&word[..at]), Token::Id(word[at..at + UUID_LEN].to_owned())];
        tokens.extend(word_tokens(&word[at + UUID_LEN..]));
        return tokens;
    }
    let parts = word.split_inclusive(|c: char| !c.is_ascii_alphanumeric());
    let parts = parts.flat_map(|part| {
        let bare = part.trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
        if is_volatile(bare) {
            return vec![Token::Volatile, text(&part[bare.len()..])];
        }
        let is_hash = bare.len() >= MIN_HASH_LEN && bare.bytes().all(is_hex);
        if is_hash { vec![Token::Id(bare.to_owned()), text(&part[bare.len()..])] } else { vec![text(part)] }
    });
    parts.collect()
}

/// Times (`12:00:00.000`, `2026-01-02T03:04:05Z`, `1m2.3s`), addresses, keys.
fn is_volatile(word: &str) -> bool {
    let starts_with_digit = word.starts_with(|c: char| c.is_ascii_digit());
    let marks = word.chars().filter(|c| ":.-".contains(*c)).count();
    let is_clock = marks >= 2 && word.chars().all(|c| c.is_ascii_digit() || ":.-+TZ".contains(c));
    // `20260102T030405Z`
    let is_stamp =
        word.len() == 16 && word.ends_with('Z') && word.chars().all(|c| c.is_ascii_digit() || "TZ".contains(c));
    let is_duration = word.ends_with('s') && word.chars().all(|c| c.is_ascii_digit() || ".ms".contains(c));
    let is_key = word.len() >= MIN_KEY_LEN && word.ends_with('=') && !word.contains("==>");
    starts_with_digit && (is_clock || is_duration || is_stamp) || is_key
}

fn is_uuid(text: &str) -> bool {
    text.bytes().enumerate().all(|(at, byte)| if [8, 13, 18, 23].contains(&at) { byte == b'-' } else { is_hex(byte) })
}

fn is_hex(byte: u8) -> bool {
    matches!(byte, b'0'..=b'9' | b'a'..=b'f')
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "11111111-0d4b-4b7c-8d0f-3c1b7e0a1d11";
    const TWO: &str = "22222222-0d4b-4b7c-8d0f-3c1b7e0a1d11";

    #[test]
    fn only_ids_times_and_column_widths_may_differ() {
        for (page, printed, fits) in [
            ("a b", "a b", true),
            ("a b", "a c", false),
            ("a\n", "a\nb\n", false),
            ("web=2", "web=3", false),
            ("120", "150", false),
            ("a  b   c", "a     b  c", true),
            ("a b", "a  b", false),
            ("up  Less than a second ago  x", "up  12 seconds ago       x", true),
            ("12:00:00.000 ==> web up", "23:59:59.999 ==> web up", true),
            ("done in 302.31ms", "done in 1m2.5s", true),
            ("since 2026-01-02T03:04:05Z", "since 2027-01-02T03:04:05.123Z", true),
            ("Created 9946dd1.", "Created 7b103b1.", true),
            ("20260102T030405Z-9946dd1-done", "20270102T030405Z-7b103b1-done", true),
            ("a\n...\nd", "a\nb\nc\nd", true),
            ("a\n...\nd", "a\nd", true),
            ("a\n...\nd", "a\nb", false),
            ("...", "", true),
            ("a  ", "a", true),
        ] {
            assert_eq!(IdMap::default().matches(page, printed), fits, "{page:?} {printed:?}");
        }
    }

    #[test]
    fn an_id_keeps_its_mapping() {
        let mut ids = IdMap::default();
        assert!(ids.matches(&format!("Job host1-{ONE} killed."), &format!("Job host1-{TWO} killed.")));
        assert_eq!(ids.to_actual(&format!("flynn kill host1-{ONE}")), format!("flynn kill host1-{TWO}"));
        assert_eq!(ids.to_page(&format!("http/{TWO}")), format!("http/{ONE}"));
        assert!(!ids.matches(ONE, ONE), "this was another one before");
        assert!(ids.matches(&format!("{ONE}\n{TWO}"), &format!("{TWO}\n{ONE}")));
    }
}
