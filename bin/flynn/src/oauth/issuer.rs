//! The URL of an OAuth authorization server.

use url::Url;

use super::OauthError;

const DEFAULT_CLIENT_ID: &str = "flynn-cli";
const CLIENT_ID_PARAMETER: &str = "client_id";

/// A token issuer and this program's client id there. `Display` yields the `OAuthURL` of the configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Issuer {
    /// Without a query.
    url: Url,
    client_id: String,
}

impl Issuer {
    /// Reads `https://<host>[/<path>][?client_id=<id>]`.
    ///
    /// # Errors
    /// Fails if the text is not an HTTPS URL.
    pub(crate) fn parse(text: &str) -> Result<Self, OauthError> {
        let url = Url::parse(text).ok().filter(|url| url.scheme() == "https" && url.has_host());
        let mut url = url.ok_or_else(|| OauthError::InvalidUrl(text.to_owned()))?;
        let client_id = url.query_pairs().find(|(name, value)| name == CLIENT_ID_PARAMETER && !value.is_empty());
        let client_id = client_id.map_or_else(|| DEFAULT_CLIENT_ID.to_owned(), |(_, value)| value.into_owned());
        url.set_query(None);
        url.set_fragment(None);
        Ok(Self { url, client_id })
    }

    pub(super) fn client_id(&self) -> &str {
        &self.client_id
    }

    /// Returns the host name, with the port if it is not the default.
    pub(super) fn host(&self) -> String {
        let host = self.url.host_str().unwrap_or_default();
        self.url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
    }

    /// Returns the URL of the server's metadata (RFC 8414 section 3).
    pub(super) fn metadata(&self) -> String {
        let path = self.url.path().trim_end_matches('/');
        format!("https://{}/.well-known/oauth-authorization-server{path}", self.host())
    }
}

impl std::fmt::Display for Issuer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut url = self.url.clone();
        url.query_pairs_mut().append_pair(CLIENT_ID_PARAMETER, &self.client_id);
        f.write_str(url.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn issuer_urls_are_parsed_and_require_https() {
        let issuer = Issuer::parse("https://login.example.com/team/?client_id=me").unwrap();
        assert_eq!(issuer.metadata(), "https://login.example.com/.well-known/oauth-authorization-server/team");
        assert_eq!(issuer.to_string(), "https://login.example.com/team/?client_id=me");
        let sanitize = Issuer::parse("https://login.example.com:8443").unwrap();
        assert_eq!(sanitize.metadata(), "https://login.example.com:8443/.well-known/oauth-authorization-server");
        assert_eq!((sanitize.client_id(), sanitize.host().as_str()), ("flynn-cli", "login.example.com:8443"));
        assert_eq!(Issuer::parse(&sanitize.to_string()).unwrap(), sanitize);
        for invalid in ["http://login.example.com", "login.example.com", "https:", ""] {
            assert!(Issuer::parse(invalid).is_err(), "{invalid}");
        }
    }
}
