//! What of the code a build does not see, as `.dockerignore` says it
//! (`docs.docker.com/build/concepts/context`, "dockerignore files").

/// Files that say it; the first one there counts alone.
pub const IGNORE_FILES: [&str; 2] = ["Dockerfile.dockerignore", ".dockerignore"];

/// Patterns of files that are left out. The last one that fits counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ignored(Vec<Pattern>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Pattern {
    /// With `!` before it: such files are there all the same.
    keeps: bool,
    parts: Vec<Part>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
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
    /// `**`: any folders, or none.
    Folders,
    /// `**` at the end: all that there is.
    All,
}

impl Ignored {
    /// Reads the text of a `.dockerignore`.
    ///
    /// # Errors
    /// A pattern that is none, with its line.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let mut patterns = Vec::new();
        for (number, line) in text.lines().enumerate().filter(|(_, line)| !line.starts_with('#')) {
            let wrong = || format!("line {} of .dockerignore: {line:?} is no pattern", number + 1);
            let line = line.trim();
            let (keeps, pattern) = line.strip_prefix('!').map_or((false, line), |pattern| (true, pattern.trim()));
            if keeps && pattern.is_empty() {
                return Err(wrong());
            }
            let pattern = clean(pattern);
            if !pattern.is_empty() {
                patterns.push(Pattern { keeps, parts: parts(&pattern).ok_or_else(wrong)? });
            }
        }
        Ok(Self(patterns))
    }

    /// Whether a file is left out; its path is as seen from the top folder.
    pub fn has(&self, path: &str) -> bool {
        let path: Vec<_> = path.chars().collect();
        self.0.iter().fold(false, |left_out, pattern| {
            // Only who says something new is asked.
            if pattern.keeps == left_out && pattern.fits(&path) { !pattern.keeps } else { left_out }
        })
    }
}

/// The path in its one form: without dots, and as seen from the top folder.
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

/// `None` if a bracket or a backslash lacks what belongs to it.
fn parts(pattern: &str) -> Option<Vec<Part>> {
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
                // `**.log` is every name with this end, which `**.l?g` is not: so it is with Docker.
                let is_end = parts.is_empty() && !is_path && !rest.as_str().contains(['*', '?', '[', ']', '\\']);
                if is_end || rest.as_str().is_empty() { Part::All } else { Part::Folders }
            }
            '*' => Part::Name,
            '?' => Part::One,
            '\\' => Part::Character(rest.next()?),
            '[' => class(&mut rest)?,
            c => Part::Character(c),
        };
        parts.push(part);
    }
    Some(parts)
}

fn class(rest: &mut std::str::Chars<'_>) -> Option<Part> {
    let one = |rest: &mut std::str::Chars<'_>| match rest.next()? {
        '-' | ']' => None,
        '\\' => rest.next(),
        c => Some(c),
    };
    let take = |rest: &mut std::str::Chars<'_>, wanted| {
        let is_next = rest.as_str().starts_with(wanted);
        if is_next {
            rest.next();
        }
        is_next
    };
    let (not, mut ranges) = (take(rest, '^'), Vec::new());
    while ranges.is_empty() || !take(rest, ']') {
        let first = one(rest)?;
        ranges.push((first, if take(rest, '-') { one(rest)? } else { first }));
    }
    Some(Part::Class { not, ranges })
}

impl Pattern {
    /// Whether it means the path, or a folder that this is in.
    fn fits(&self, path: &[char]) -> bool {
        // Ends of what the parts so far can mean: in one go, however many ways there are.
        let mut ends = vec![false; path.len() + 1];
        ends[0] = true;
        for part in &self.parts {
            let mut next = vec![false; path.len() + 1];
            // Whether the part can begin here or before.
            let mut begun = false;
            for at in 0..=path.len() {
                begun |= ends[at];
                let last = at.checked_sub(1).map(|before| (path[before], ends[before], next[before]));
                next[at] = match (part, last) {
                    (Part::All, _) => begun,
                    (Part::Folders, Some(('/', ..))) => begun,
                    (Part::Folders, _) => ends[at],
                    (Part::Name, Some((c, _, within))) => ends[at] || (within && c != '/'),
                    (Part::Name, None) => ends[at],
                    (Part::One, Some((c, before, _))) => before && c != '/',
                    (Part::Character(wanted), Some((c, before, _))) => before && c == *wanted,
                    (Part::Class { not, ranges }, Some((c, before, _))) => {
                        before && ranges.iter().any(|(first, last)| (*first..=*last).contains(&c)) != *not
                    }
                    (Part::One | Part::Character(_) | Part::Class { .. }, None) => false,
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

    fn ignored(text: &str) -> Ignored {
        Ignored::parse(text).unwrap()
    }

    #[test]
    fn patterns_mean_what_they_mean_to_docker() {
        for (pattern, path, wanted) in [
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
            assert_eq!(ignored(pattern).has(path), wanted, "{pattern} {path}");
        }
    }

    #[test]
    fn the_last_pattern_that_fits_counts() {
        let text = "\u{feff}# all but this\n\n  docs  \n!docs/*.md\ndocs/secret.md\n! keep\r\n";
        let seen = |path| !ignored(text).has(path);
        assert!(seen("docs/a.md") && seen("keep") && !seen("docs/a.txt") && !seen("docs/secret.md"));
        assert!(ignored("!a\n*").has("a"));
        assert_eq!(Ignored::parse("a\n!").unwrap_err(), r#"line 2 of .dockerignore: "!" is no pattern"#);
        assert!(["[", "[]a]", "[a-]", "a\\"].into_iter().all(|text| Ignored::parse(text).is_err()));
    }
}
