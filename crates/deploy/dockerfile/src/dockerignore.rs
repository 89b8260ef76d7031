//! Parses and matches `.dockerignore` patterns (`docs.docker.com/build/concepts/context`, "dockerignore files").

use crate::glob::Glob;

/// Patterns that exclude files. The last match wins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IgnoreRules(Vec<Pattern>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Pattern {
    /// A leading `!` includes the matching files again.
    negated: bool,
    glob: Glob,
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
                patterns.push(Pattern { negated, glob: Glob::parse(&pattern).ok_or_else(invalid)? });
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
            if pattern.negated == excluded && pattern.glob.matches(&path) { !pattern.negated } else { excluded }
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
