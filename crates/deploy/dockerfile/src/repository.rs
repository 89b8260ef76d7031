//! Parses the git sources of `ADD`: `https://example.com/code.git#v2:src`.

use serde::{Deserialize, Serialize};

/// The lengths of full SHA-1 and SHA-256 commit ids.
const COMMIT_ID_LENGTHS: [usize; 2] = [40, 64];

/// A repository to fetch. The job sends these fields as a query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Repository {
    /// As `git fetch` takes it.
    pub url: String,
    /// A branch, a tag or a whole commit; empty for the default branch.
    pub reference: String,
    /// The expected commit; empty accepts any.
    pub commit: String,
}

/// Whether an `ADD` source is a git repository.
pub(crate) fn is_repository(source: &str) -> bool {
    let location = source.split(['#', '?']).next().unwrap_or_default();
    source.starts_with("git@") || (source.contains("://") && location.ends_with(".git"))
}

/// Whether a source is a repository pinned to a commit.
pub(crate) fn names_commit(source: &str) -> bool {
    is_repository(source) && Repository::parse(source, None).is_ok_and(|(it, _)| is_commit(&it.reference))
}

fn is_commit(text: &str) -> bool {
    COMMIT_ID_LENGTHS.contains(&text.len()) && text.bytes().all(|digit| digit.is_ascii_hexdigit())
}

impl Repository {
    /// Parses a source, and also returns the subdirectory to copy.
    pub(crate) fn parse<'a>(source: &'a str, checksum: Option<&str>) -> Result<(Self, &'a str), String> {
        let (url, location) = source.split_once('#').unwrap_or((source, ""));
        let (reference, dir) = location.split_once(':').unwrap_or((location, ""));
        if url.contains('?') {
            return Err(format!("ADD {source} is not supported: a repository is written URL.git#REFERENCE:FOLDER"));
        }
        let commit = checksum.unwrap_or_default();
        if !commit.is_empty() && !is_commit(commit) {
            return Err(format!(
                "--checksum={commit} is not supported: a repository's checksum must be a full commit id"
            ));
        }
        Ok((Self { url: url.to_owned(), reference: reference.to_owned(), commit: commit.to_ascii_lowercase() }, dir))
    }

    pub(crate) fn query(&self) -> String {
        let pairs = [("url", &self.url), ("reference", &self.reference), ("commit", &self.commit)];
        url::form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_names_url_reference_and_subdirectory() {
        let commit = "4be5a1c0ad3b8e21f5c9d7460e1b2a9f8c7d6e50";
        for (source, url, reference, dir) in [
            ("https://a.b/c.git", "https://a.b/c.git", "", ""),
            ("https://a.b/c.git#v1", "https://a.b/c.git", "v1", ""),
            ("git@a.b:c/d#main:src/e", "git@a.b:c/d", "main", "src/e"),
            ("ssh://git@a.b:22/c.git#:src", "ssh://git@a.b:22/c.git", "", "src"),
        ] {
            assert!(is_repository(source), "{source}");
            let expected = Repository { url: url.into(), reference: reference.into(), commit: commit.into() };
            assert_eq!(Repository::parse(source, Some(commit)), Ok((expected, dir)), "{source}");
        }
        assert!(names_commit(&format!("https://a.b/c.git#{commit}:src")) && !names_commit("https://a.b/c.git#v1"));
        assert!(!is_repository("https://a.b/c.tgz#x.git") && !is_repository("src/c.git"));
        assert!(Repository::parse("https://a.b/c.git?tag=v1", None).is_err());
        assert!(Repository::parse("https://a.b/c.git", Some("sha256:00")).is_err());
    }
}
