//! Parses buildpack names and URLs.

use std::path::PathBuf;

use super::built_in::BuiltIn;
use crate::BuildError;

/// The value of `BUILDPACK_URL` or of a line in `.buildpacks`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Location {
    BuiltIn(PathBuf),
    Remote(Source),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// A branch, tag or commit, or the repository's default branch.
    Git { url: String, reference: Option<String> },
    /// A tar, compressed or not.
    Archive { url: String },
}

const ARCHIVES: [&str; 6] = [".tgz", ".tar.gz", ".tar", ".tar.xz", ".tar.zst", ".tar.bz2"];

impl Location {
    /// `nodejs` and `heroku/nodejs` name a built-in buildpack. Anything else is a URL; git URLs may end in
    /// `#REFERENCE`.
    pub(super) fn parse(text: &str, built_in: &[BuiltIn]) -> Result<Self, BuildError> {
        let name = text.strip_prefix("heroku/").unwrap_or(text);
        if let Some(found) = built_in.iter().find(|built_in| built_in.name == name) {
            return Ok(Self::BuiltIn(found.dir.clone()));
        }
        let (url, reference) = match text.split_once('#') {
            Some((url, reference)) => (url, Some(reference).filter(|reference| !reference.is_empty())),
            None => (text, None),
        };
        let is_address = url.contains("://") || (url.contains('@') && url.contains(':'));
        // git and curl would treat a leading dash as an option.
        if !is_address || url.starts_with('-') || reference.is_some_and(|reference| reference.starts_with('-')) {
            let reason = "neither the name of a built-in one nor the address of a git repository or an archive";
            return Err(BuildError::InvalidBuildpack { url: without_secrets(text), reason });
        }
        let path = url.split('?').next().unwrap_or(url);
        let url = url.to_owned();
        Ok(Self::Remote(if ARCHIVES.iter().any(|ending| path.ends_with(ending)) {
            Source::Archive { url }
        } else {
            Source::Git { url, reference: reference.map(str::to_owned) }
        }))
    }
}

/// Returns the name of a buildpack for messages, which viewers read. Any part of an address but its last may hold a token.
pub(super) fn without_secrets(text: &str) -> String {
    let path = text.split(['?', '#']).next().unwrap_or(text).trim_end_matches('/');
    if !path.contains(['@', ':']) {
        return path.to_owned();
    }
    path.rsplit(['/', ':', '@']).next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn a_message_names_a_buildpack_without_the_token_in_its_address() {
        for (text, expected) in [
            ("heroku/nodejs", "heroku/nodejs"),
            ("https://ci:t0ken@example.com/team/pack.git#v2", "pack.git"),
            ("https://example.com/t0ken/pack.tgz?signature=t0ken/t0ken", "pack.tgz"),
            ("https://t0ken@example.com/", "example.com"),
        ] {
            assert_eq!(without_secrets(text), expected);
        }

        let refusal = Location::parse("https://t0ken@example.com/pack#-x", &[]).unwrap_err();
        assert!(!refusal.to_string().contains("t0ken"), "{refusal}");
    }

    #[test]
    fn names_and_urls_are_parsed() {
        let root = tempfile::tempdir().unwrap();
        std::fs::write(root.path().join("order"), "# comment\nnodejs   package.json\n").unwrap();
        let built_in = BuiltIn::list(root.path()).unwrap();
        let dir = Location::BuiltIn(root.path().join(Path::new("nodejs")));
        let git = |url: &str, reference: Option<&str>| {
            Location::Remote(Source::Git { url: url.into(), reference: reference.map(Into::into) })
        };
        let archive = |url: &str| Location::Remote(Source::Archive { url: url.into() });
        for (text, expected) in [
            ("nodejs", Some(dir.clone())),
            ("heroku/nodejs", Some(dir)),
            ("https://h/x", Some(git("https://h/x", None))),
            ("https://h/x.git#v1", Some(git("https://h/x.git", Some("v1")))),
            ("git@h:a/b#", Some(git("git@h:a/b", None))),
            ("https://h/x.tar.gz?token=1", Some(archive("https://h/x.tar.gz?token=1"))),
            ("cobol", None),
            ("--upload-pack=x://", None),
            ("https://h/x#-q", None),
        ] {
            assert_eq!(Location::parse(text, &built_in).ok(), expected, "{text}");
        }
    }
}
