//! Requests for a primary's log, and for the copies onto which it is replayed.

use std::time::Duration;

use flynn_http_client::{ClientError, Download, path_segment};
use flynn_types::backup::LogMark;
use http::{HeaderMap, Method};

use crate::Client;

/// A base copy starts with a checkpoint.
const BASE_STALL_TIMEOUT: Duration = Duration::from_secs(1800);
/// A peer that is down must not delay the archive.
const HOLD_TIMEOUT: Duration = Duration::from_secs(5);

impl Client {
    pub async fn mark_log(&self) -> Result<LogMark, ClientError> {
        self.http.send_json(Method::POST, "/archive/mark", &()).await
    }

    /// Returns whether this server's log goes on from a mark of another origin. A peer of an earlier release never says so.
    pub async fn continues_log(&self, origin: &str, position: u64) -> Result<bool, ClientError> {
        match self.http.get_json(&format!("/archive/continues/{}/{position}", path_segment(origin))).await {
            Err(err) if err.status() == Some(404) => Ok(false),
            answer => answer,
        }
    }

    /// Returns the end of the first piece of a backlog. A peer of an earlier release sends its backlog as one piece.
    pub async fn piece_end(&self, from: u64, to: u64) -> Result<u64, ClientError> {
        match self.http.get_json(&format!("/archive/piece-end/{from}/{to}")).await {
            Err(err) if err.status() == Some(404) => Ok(to),
            answer => answer,
        }
    }

    /// Asks a peer of any role to keep its log after this position for some hours, or with `None` to keep none for the archive.
    /// A peer of an earlier release ignores this.
    pub async fn hold_log(&self, position: Option<u64>) -> Result<(), ClientError> {
        let http = self.http.clone().with_timeout(HOLD_TIMEOUT);
        let answer = match position {
            Some(position) => http.send(Method::PUT, &format!("/archive/hold/{position}")).await,
            None => http.send(Method::DELETE, "/archive/hold").await,
        };
        match answer {
            Err(err) if err.status() == Some(404) => Ok(()),
            answer => answer,
        }
    }

    pub async fn read_log(&self, from: u64, to: u64) -> Result<Download, ClientError> {
        self.http.open(&format!("/archive/log/{from}/{to}"), &HeaderMap::new()).await
    }

    pub async fn base_copy(&self) -> Result<Download, ClientError> {
        self.http.clone().with_stall_limit(BASE_STALL_TIMEOUT).open("/archive/base", &HeaderMap::new()).await
    }
}
