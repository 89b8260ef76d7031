//! Parses and matches `.dockerignore` patterns (`docs.docker.com/build/concepts/context`, "dockerignore files").

/// Patterns that exclude files. The last match wins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IgnoreRules(Vec<Pattern>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Pattern {
    /// A leading `!` includes the matching files again.
    negated: bool,
    tokens: Vec<Token>,
}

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

impl IgnoreRules {
    /// Reads the text of a `.dockerignore`.
    ///
    /// # Errors
    /// Fails with the line of an invalid pattern.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let mut patterns = Vec::new();
        for (number, line) in text.lines().enumerate().filter(|(_, line)| !line.starts_with('#')) {
            let invalid = || format!("line {} of .dockerignore: {line:?} is not a valid pattern", number + 1);
            let line = line.trim();
            let (negated, pattern) = line.strip_prefix('!').map_or((false, line), |pattern| (true, pattern.trim()));
            if negated && pattern.is_empty() {
                return Err(invalid());
            }
            let pattern = clean(pattern);
            if !pattern.is_empty() {
                patterns.push(Pattern { negated, tokens: tokenize(&pattern).ok_or_else(invalid)? });
            }
        }
        Ok(Self(patterns))
    }

    /// Whether a path relative to the build context is excluded.
    pub fn excludes(&self, path: &str) -> bool {
        // An archive ends the name of a directory with a slash, after which `dir/*` would match an empty name.
        let path: Vec<_> = path.trim_end_matches('/').chars().collect();
        self.0.iter().fold(false, |excluded, pattern| {
            // Match only the patterns that could change the result.
            if pattern.negated == excluded && pattern.matches(&path) { !pattern.negated } else { excluded }
        })
    }
}

/// Normalizes a path: resolves dots and removes the leading slash.
fn clean(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => drop(parts.pop()),
            ".." if path.starts_with('/') => {}
            part => parts.push(part),
        }
    }
    parts.join("/")
}

/// Returns `None` for an invalid character class or a trailing backslash.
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

impl Pattern {
    /// Whether the pattern matches the path or one of its parents.
    fn matches(&self, path: &[char]) -> bool {
        // The positions at which the tokens so far can end. Tracking all of them avoids backtracking.
        let mut ends = vec![false; path.len() + 1];
        ends[0] = true;
        for token in &self.tokens {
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

#[cfg(test)]
mod tests {
    use super::*;

    fn ignored(text: &str) -> IgnoreRules {
        IgnoreRules::parse(text).unwrap()
    }

    #[test]
    fn patterns_mean_what_they_mean_to_docker() {
        for (pattern, path, expected) in [
            ("node_modules", "node_modules/a/b.js", true),
            ("node_modules", "app/node_modules/a", false),
            ("/docs/", "docs/a", true),
            ("./a/../b", "b", true),
            ("*", ".git/config", true),
            ("*.md", "README.md", true),
            ("*.md", "docs/README.md", false),
            ("*/*.md", "docs/README.md", true),
            ("**/*.md", "README.md", true),
            ("**/*.md", "a/b/c.md", true),
            ("**/test/*.rs", "a/test/b.rs", true),
            ("**/test/*.rs", "latest/b.rs", false),
            ("a/*", "a/", false),
            ("a/*", "a/b/", true),
            ("a/**", "a", false),
            ("a/**", "a/b/c", true),
            ("a/**/b", "a/b", true),
            ("a/**/b", "a/c/d/b", true),
            ("a/**/b", "a/cb", false),
            ("**.log", "a/b.log", true),
            ("**b", "a/cab", true),
            ("**b?", "a/cabs", false),
            ("**/b", "cab", false),
            ("a.c", "abc", false),
            ("a?c", "a/c", false),
            ("a?c", "aßc", true),
            ("a[b-d]e", "ace", true),
            ("a[^b-d]e", "ace", false),
            (r"a\*b", "a*b", true),
            (r"a\*b", "axb", false),
            ("dist/a+b(1).whl", "dist/a+b(1).whl", true),
            ("# a", "# a", false),
            (".", "a", false),
        ] {
            assert_eq!(ignored(pattern).excludes(path), expected, "{pattern} {path}");
        }
    }

    #[test]
    fn the_last_matching_pattern_wins() {
        let text = "\u{feff}# all but this\n\n  docs  \n!docs/*.md\ndocs/secret.md\n! keep\r\n";
        let included = |path| !ignored(text).excludes(path);
        assert!(included("docs/a.md") && included("keep") && !included("docs/a.txt") && !included("docs/secret.md"));
        assert!(ignored("!a\n*").excludes("a"));
        assert_eq!(IgnoreRules::parse("a\n!").unwrap_err(), r#"line 2 of .dockerignore: "!" is not a valid pattern"#);
        assert!(["[", "[]a]", "[a-]", "a\\"].into_iter().all(|text| IgnoreRules::parse(text).is_err()));
    }
}
