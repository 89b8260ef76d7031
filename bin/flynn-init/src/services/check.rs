//! Runs one health check.

use std::net::SocketAddr;
use std::time::Duration;

use flynn_types::host::HealthCheck;
use tokio::net::TcpStream;

use super::http::{self, Request, Url};

/// Longest time that a check may take.
const TIMEOUT: Duration = Duration::from_secs(2);
const LATE_TIMER_THRESHOLD: Duration = Duration::from_millis(250);
/// How much of a response is searched, in bytes.
const MAX_BODY_BYTES: usize = 5120;
/// How the error begins if the app has responded.
pub(super) const WRONG_ANSWER: &str = "the health check failed:";

pub(super) fn validate(check: &HealthCheck) -> Result<(), String> {
    match check.kind.as_str() {
        "tcp" | "http" | "https" => Ok(()),
        kind => Err(format!("unknown health check type {kind:?}: it must be tcp, http or https")),
    }
}

/// The address to check and the expected response.
pub(super) enum Target {
    Tcp(Result<SocketAddr, String>),
    Http { url: Result<Url, String>, path: String, host: String, status: u16, content: String },
}

impl Target {
    pub(super) fn new(check: &HealthCheck, address: &str) -> Self {
        if check.kind == "tcp" {
            let address = address.parse().map_err(|_| format!("{address} is no address"));
            return Self::Tcp(address);
        }
        let slash = if check.path.is_empty() || check.path.starts_with('/') { "" } else { "/" };
        let status = if check.status == 0 { HealthCheck::DEFAULT_STATUS } else { check.status };
        Self::Http {
            url: Url::parse(&format!("{}://{address}{slash}{}", check.kind, check.path)),
            host: check.host.clone(),
            path: format!("/{}", check.path.trim_start_matches('/')),
            status,
            content: check.body_match.clone(),
        }
    }

    pub(super) async fn check(&self) -> Result<(), String> {
        let started_at = tokio::time::Instant::now();
        let mut result = tokio::time::timeout(TIMEOUT, self.try_check()).await;
        // A timer that fires late means that the whole job was paused for a backup, so the app could not answer.
        if result.is_err() && started_at.elapsed() > TIMEOUT + LATE_TIMER_THRESHOLD {
            result = tokio::time::timeout(TIMEOUT, self.try_check()).await;
        }
        result.unwrap_or_else(|_| Err(format!("no answer within {} s", TIMEOUT.as_secs())))
    }

    async fn try_check(&self) -> Result<(), String> {
        match self {
            Self::Tcp(address) => {
                let address = address.as_ref().map_err(String::clone)?;
                TcpStream::connect(address).await.map(drop).map_err(|err| err.to_string())
            }
            Self::Http { url, path, host, status, content } => {
                let url = url.as_ref().map_err(String::clone)?;
                let request =
                    Request { host: Some(host.as_str()).filter(|host| !host.is_empty()), ..Request::get(url) };
                let response = http::send(request, MAX_BODY_BYTES).await?;
                if response.status != *status {
                    return Err(format!("{WRONG_ANSWER} {path} answered {} instead of {status}", response.status));
                }
                if !contains(&response.body, content.as_bytes()) {
                    return Err(format!("{WRONG_ANSWER} the answer of {path} lacks {content:?}"));
                }
                Ok(())
            }
        }
    }
}

fn contains(text: &[u8], pattern: &[u8]) -> bool {
    pattern.is_empty() || text.windows(pattern.len()).any(|window| window == pattern)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_is_searched_for() {
        for (text, pattern, found) in [("", "", true), ("abc", "bc", true), ("abc", "bd", false), ("", "a", false)] {
            assert_eq!(contains(text.as_bytes(), pattern.as_bytes()), found, "{pattern} in {text}");
        }
    }
}
