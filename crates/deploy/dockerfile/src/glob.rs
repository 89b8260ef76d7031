//! Matches paths against the patterns of `COPY`, `ADD` and `.dockerignore`. Pure.

/// The characters that make a name a pattern.
pub(crate) const WILDCARDS: [char; 3] = ['*', '?', '['];

/// A pattern with `*`, `**`, `?` and classes such as `[a-c]` or `[^a]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Glob(Vec<Token>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Token {
    Character(char),
    /// `[a-z]` or `[^a-z]`
    Class {
        not: bool,
        ranges: Vec<(char, char)>,
    },
    /// `?`: one character of a name.
    One,
    /// `*`: any characters of a name.
    Name,
    /// `**`: any directories, or none.
    AnyDirs,
    /// `**` at the end: anything.
    All,
}

/// One component of a source of `COPY` or `ADD`.
///
/// Brackets also match themselves, because frameworks have files and folders with names such as `[id]`.
pub(crate) struct NamePattern<'a> {
    text: &'a str,
    globs: Vec<Glob>,
}

impl<'a> NamePattern<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        let mut globs = Vec::new();
        if text.contains(WILDCARDS) {
            globs.extend([text, &text.replace('[', r"\[")].into_iter().filter_map(Glob::parse));
        }

        // Within a name, `**` means the same as `*`.
        for token in globs.iter_mut().flat_map(|glob| &mut glob.0).filter(|token| **token == Token::AnyDirs) {
            *token = Token::Name;
        }
        Self { text, globs }
    }

    pub(crate) fn matches(&self, name: &str) -> bool {
        name == self.text || self.globs.iter().any(|glob| glob.matches(&Vec::from_iter(name.chars())))
    }
}

impl Glob {
    /// Returns `None` for an invalid character class or a trailing backslash.
    pub(crate) fn parse(pattern: &str) -> Option<Self> {
        tokenize(pattern).map(Self)
    }

    /// Whether the pattern matches the path or one of its parents.
    pub(crate) fn matches(&self, path: &[char]) -> bool {
        // The positions at which the tokens so far can end. Tracking all of them avoids backtracking.
        let mut ends = vec![false; path.len() + 1];
        ends[0] = true;
        for token in &self.0 {
            let mut next = vec![false; path.len() + 1];
            // Whether the token can start here or earlier.
            let mut can_start = false;
            for at in 0..=path.len() {
                can_start |= ends[at];
                let last = at.checked_sub(1).map(|before| (path[before], ends[before], next[before]));
                next[at] = match (token, last) {
                    (Token::All, _) => can_start,
                    (Token::AnyDirs, Some(('/', ..))) => can_start,
                    (Token::AnyDirs, _) => ends[at],
                    (Token::Name, Some((c, _, within))) => ends[at] || (within && c != '/'),
                    (Token::Name, None) => ends[at],
                    (Token::One, Some((c, before, _))) => before && c != '/',
                    (Token::Character(expected), Some((c, before, _))) => before && c == *expected,
                    (Token::Class { not, ranges }, Some((c, before, _))) => {
                        before && ranges.iter().any(|(first, last)| (*first..=*last).contains(&c)) != *not
                    }
                    (Token::One | Token::Character(_) | Token::Class { .. }, None) => false,
                };
            }
            if !next.contains(&true) {
                return false;
            }
            ends = next;
        }
        ends[path.len()] || path.iter().zip(&ends).any(|(c, is_end)| *c == '/' && *is_end)
    }
}

fn tokenize(pattern: &str) -> Option<Vec<Token>> {
    let mut parts = Vec::new();
    let mut rest = pattern.chars();
    while let Some(c) = rest.next() {
        let part = match c {
            '*' if rest.as_str().starts_with('*') => {
                rest.next();
                let is_path = rest.as_str().starts_with('/');
                if is_path {
                    rest.next();
                }
                // As in Docker, `**.log` matches any path with this suffix, but `**.l?g` does not.
                let is_end = parts.is_empty() && !is_path && !rest.as_str().contains(['*', '?', '[', ']', '\\']);
                if is_end || rest.as_str().is_empty() { Token::All } else { Token::AnyDirs }
            }
            '*' => Token::Name,
            '?' => Token::One,
            '\\' => Token::Character(rest.next()?),
            '[' => class(&mut rest)?,
            c => Token::Character(c),
        };
        parts.push(part);
    }
    Some(parts)
}

fn class(rest: &mut std::str::Chars<'_>) -> Option<Token> {
    let one = |rest: &mut std::str::Chars<'_>| match rest.next()? {
        '-' | ']' => None,
        '\\' => rest.next(),
        c => Some(c),
    };
    let take = |rest: &mut std::str::Chars<'_>, expected| {
        let is_next = rest.as_str().starts_with(expected);
        if is_next {
            rest.next();
        }
        is_next
    };
    let not = take(rest, '^');
    let mut ranges = Vec::new();
    while ranges.is_empty() || !take(rest, ']') {
        let first = one(rest)?;
        ranges.push((first, if take(rest, '-') { one(rest)? } else { first }));
    }
    Some(Token::Class { not, ranges })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn a_developer_marks_an_optional_file_with_brackets() {
        for (pattern, name, expected) in [
            ("yar[n].lock", "yarn.lock", true),
            ("yar[n].lock", "yard.lock", false),
            ("v[0-9a].*", "v7.txt", true),
            ("v[0-9a].*", "va.txt", true),
            ("v[0-9a].*", "v-.txt", false),
            ("[^.]*", "app", true),
            ("[^.]*", ".env", false),
            ("[[]id]", "[id]", true),
            ("[id]", "[id]", true),
            ("open[", "open[", true),
            ("[a]", "", false),
            ("[id].*", "[id].tsx", true),
            ("a**c", "abc", true),
            ("?.txt", "ä.txt", true),
            ("*a*a*a*a*a*a*a*a*a*a*a*a*b", &"a".repeat(200), false),
        ] {
            assert_eq!(NamePattern::new(pattern).matches(name), expected, "{pattern} {name}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn every_name_matches_itself(name in r"[ab*?^\[\]-]{0,8}") {
            prop_assert!(NamePattern::new(&name).matches(&name));
        }
    }
}
