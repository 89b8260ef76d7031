//! The token file, in the format of existing clients.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use chrono::{DateTime, TimeDelta, Utc};
use flynn_durable::AtomicFile;
use flynn_types::secret::Secret;
use serde::{Deserialize, Serialize};

/// A token that expires within this margin is not used, because requests take time and clocks differ.
const EXPIRY_MARGIN: TimeDelta = TimeDelta::seconds(30);

/// A bearer token that a cluster accepts instead of its key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AccessToken {
    pub(crate) access_token: Secret,
    pub(crate) expiry: Option<DateTime<Utc>>,
    pub(crate) token_type: String,
}

impl AccessToken {
    /// The value of the `Authorization` header.
    pub(crate) fn authorization(&self) -> String {
        format!("Bearer {}", self.access_token.expose())
    }

    fn is_valid(&self, now: DateTime<Utc>) -> bool {
        !self.access_token.expose().is_empty() && self.expiry.is_none_or(|expiry| now + EXPIRY_MARGIN < expiry)
    }
}

/// All tokens from one issuer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Tokens {
    pub(super) refresh_token: Secret,
    pub(super) refresh_token_expiry: Option<DateTime<Utc>>,
    pub(super) refresh_token_issue_time: Option<DateTime<Utc>>,
    /// Keyed by the URL of the cluster's API.
    pub(super) access_tokens: BTreeMap<String, AccessToken>,
}

impl Tokens {
    pub(super) fn access(&self, audience: &str, now: DateTime<Utc>) -> Option<&AccessToken> {
        self.access_tokens.get(audience).filter(|token| token.is_valid(now))
    }

    /// Whether new access tokens can be requested without a login.
    pub(super) fn can_refresh(&self, now: DateTime<Utc>) -> bool {
        !self.refresh_token.expose().is_empty() && self.refresh_token_expiry.is_none_or(|expiry| now < expiry)
    }

    /// Stores a refresh token unless the current one was issued later.
    pub(super) fn renew(&mut self, token: Secret, issued: Option<DateTime<Utc>>, expiry: Option<DateTime<Utc>>) {
        let is_older = issued.is_some() && issued < self.refresh_token_issue_time;
        if !token.expose().is_empty() && !is_older {
            self.refresh_token = token;
            self.refresh_token_issue_time = issued;
            self.refresh_token_expiry = expiry;
        }
    }
}

/// An issuer's token file, locked against other processes.
pub(super) struct TokenFile {
    path: PathBuf,
    _lock: File,
}

impl TokenFile {
    /// Waits for the lock. Two concurrent refreshes would invalidate each other's tokens.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        std::fs::create_dir_all(path.parent().unwrap_or(path))?;
        let lock = File::options().create(true).truncate(false).write(true).open(path.with_extension("lock"))?;
        lock.lock()?;
        Ok(Self { path: path.to_owned(), _lock: lock })
    }

    /// Returns no tokens if the file is missing or corrupt: the next login rewrites it.
    pub(super) fn read(&self) -> io::Result<Tokens> {
        match std::fs::read(&self.path) {
            Ok(text) => Ok(serde_json::from_slice(&text).unwrap_or_default()),
            Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(Tokens::default()),
            Err(err) => Err(err),
        }
    }

    pub(super) fn write(&self, tokens: &Tokens) -> io::Result<()> {
        AtomicFile::new(&self.path).private().concurrent().write(serde_json::to_vec(tokens)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> DateTime<Utc> {
        DateTime::from_timestamp(seconds, 0).unwrap()
    }

    #[test]
    fn the_refresh_token_that_was_issued_last_is_kept() {
        let mut tokens = Tokens::default();
        for (token, issued, expected) in
            [("a", Some(5), "a"), ("b", Some(4), "a"), ("c", Some(6), "c"), ("", Some(7), "c"), ("d", None, "d")]
        {
            tokens.renew(token.into(), issued.map(at), None);
            assert_eq!(tokens.refresh_token.expose(), expected, "{token}");
        }
    }

    #[test]
    fn access_tokens_are_per_cluster_and_expire() {
        let token = AccessToken { access_token: "t".into(), expiry: Some(at(1000)), token_type: "Bearer".into() };
        let tokens = Tokens { access_tokens: [("a".to_owned(), token)].into(), ..Tokens::default() };
        assert!(tokens.access("a", at(900)).is_some());
        assert!(tokens.access("a", at(990)).is_none() && tokens.access("b", at(900)).is_none());
    }

    #[test]
    fn files_of_existing_clients_are_read() {
        let text = r#"{"refresh_token":"r","refresh_token_expiry":"2026-01-02T03:04:05Z","refresh_token_issue_time":null,
            "access_tokens":{"https://controller.example.com":{"access_token":"t","expiry":"2026-01-02T03:04:05.123+01:00","token_type":"Bearer"}}}"#;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("host/client.json");
        let file = TokenFile::open(&path).unwrap();
        std::fs::write(&path, text).unwrap();
        let tokens = file.read().unwrap();
        assert_eq!((tokens.refresh_token.expose().as_str(), tokens.access_tokens.len()), ("r", 1));
        file.write(&tokens).unwrap();
        assert_eq!(file.read().unwrap().access_tokens["https://controller.example.com"].access_token.expose(), "t");
    }
}
