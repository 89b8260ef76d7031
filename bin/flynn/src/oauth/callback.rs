//! The loopback server that receives the authorization code from the browser.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use url::Url;

use super::OauthError;

/// Issuers have this address registered as the redirect URI.
const ADDRESS: &str = "127.0.0.1:8085";
const MAX_HEAD_BYTES: usize = 16 * 1024;
/// How long a browser may take to send its request headers.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits for a browser on this machine.
#[derive(Debug)]
pub(crate) struct Callback(TcpListener);

impl Callback {
    /// The redirect URI.
    pub(crate) const URL: &str = "http://127.0.0.1:8085/";

    /// # Errors
    /// Fails if the port is in use.
    pub(crate) async fn listen() -> io::Result<Self> {
        TcpListener::bind(ADDRESS).await.map(Self)
    }

    /// Waits for the authorization code of the login with this `state`.
    ///
    /// # Errors
    /// Fails if the user or the issuer denies the login.
    pub(crate) async fn code(self, state: &str) -> Result<String, OauthError> {
        loop {
            let (mut browser, _) = flynn_tasks::accept(ADDRESS, || self.0.accept()).await;
            let Ok(Ok(request)) = tokio::time::timeout(HEAD_TIMEOUT, head(&mut browser)).await else { continue };
            let found = code(&request, state);
            let text = match &found {
                Some(Ok(_)) => "You are logged in, and may close this page.",
                Some(Err(_)) => "The login was refused; the terminal says why.",
                None => "Nothing is here.",
            };
            let status = if found.is_some() { "200 OK" } else { "404 Not Found" };
            let response = format!(
                "HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{text}\n",
                text.len() + 1
            );
            let _ = browser.write_all(response.as_bytes()).await; // only the code matters
            let _ = browser.shutdown().await;
            if let Some(found) = found {
                return found;
            }
        }
    }
}

async fn head(browser: &mut TcpStream) -> io::Result<String> {
    let mut head = Vec::new();
    while !head.windows(4).any(|end| end == b"\r\n\r\n") && head.len() < MAX_HEAD_BYTES {
        if browser.read_buf(&mut head).await? == 0 {
            break;
        }
    }
    Ok(String::from_utf8_lossy(&head).into_owned())
}

/// Returns the code or error in a request, or `None` if the request does not belong to this login.
fn code(head: &str, state: &str) -> Option<Result<String, OauthError>> {
    let target = head.strip_prefix("GET ")?.split(' ').next()?;
    let url = Url::parse(Callback::URL).ok()?.join(target).ok()?;
    let value = |name: &str| url.query_pairs().find(|(key, _)| key == name).map(|(_, value)| value.into_owned());
    // Prevents request forgery: any web page can make the browser send a request here.
    if value("state").as_deref() != Some(state) {
        return None;
    }
    match (value("code"), value("error")) {
        (Some(code), _) => Some(Ok(code)),
        (None, Some(error)) => {
            let text = value("error_description").map(|text| format!(": {text}")).unwrap_or_default();
            Some(Err(OauthError::Refused(format!("{error}{text}"))))
        }
        (None, None) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_with_another_state_are_ignored() {
        let found = |target: &str| {
            code(&format!("GET {target} HTTP/1.1\r\n\r\n"), "s").map(|it| it.map_err(|err| err.to_string()))
        };
        assert_eq!(found("/?code=a%2Fb&state=s"), Some(Ok("a/b".to_owned())));
        let refused = "the login is refused: access_denied: not you".to_owned();
        assert_eq!(found("/?error=access_denied&error_description=not+you&state=s"), Some(Err(refused)));
        for other in ["/favicon.ico", "/?code=a", "/?code=a&state=t", "/?state=s"] {
            assert_eq!(found(other), None, "{other}");
        }
    }
}
