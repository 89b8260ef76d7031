//! Asks the controller what a client may do, with the client's own credentials.

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use flynn_http::{Authorization, Client, ClientError, path_segment};
use flynn_types::access::{TOKEN_PREFIX, WithAuthor};
use flynn_types::controller::App;
use futures_util::StreamExt as _;
use http::{HeaderMap, Method, header};

use crate::config::Config;

/// Half of the second within which a revocation takes effect.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);
const FORWARDED_FOR: &str = "x-forwarded-for";
const AUTHOR_VARS: [&str; 2] = ["FLYNN_PUSH_AUTHOR", "FLYNN_PUSH_ADDRESS"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    ReadBuilds,
    Clone,
    Push,
}

/// The person who pushes. Releases and the audit log name them instead of the receiver.
#[derive(Clone, Debug)]
pub struct Author {
    pub(crate) name: String,
    pub(crate) address: String,
}

impl Author {
    /// Reads the variables with which the server starts the hook.
    pub fn from_vars(vars: &impl Fn(&str) -> Option<String>) -> Self {
        let [name, address] = AUTHOR_VARS.map(|name| vars(name).unwrap_or_default());
        Self { name, address }
    }

    pub(crate) fn vars(&self) -> impl Iterator<Item = (&str, &String)> {
        AUTHOR_VARS.into_iter().zip([&self.name, &self.address])
    }

    /// Puts the author's name on all requests to the controller.
    pub fn sign(&self, mut config: Config) -> Config {
        config.controller = config.controller.on_behalf_of(&self.name, &self.address);
        config
    }
}

/// One client's request for one kind of access.
pub(crate) struct AccessCheck {
    controller: Client,
    purpose: Purpose,
    pub(crate) address: String,
    /// Whether the credential is one that the controller issues, and can revoke.
    pub(crate) is_revocable: bool,
}

impl AccessCheck {
    /// Returns `None` for a request without credentials.
    pub(crate) fn new(controller: &str, headers: &HeaderMap, purpose: Purpose) -> Option<Self> {
        let (Authorization::Bearer(secret) | Authorization::Basic { password: secret, .. }) =
            Authorization::of(headers)?;
        let address = headers.get(FORWARDED_FOR).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned();
        let controller = Client::new(controller)
            .with_authorization(headers.get(header::AUTHORIZATION)?.to_str().ok()?)
            .with_headers([(&FORWARDED_FOR.to_owned(), &address)]);
        Some(Self { controller, purpose, address, is_revocable: secret.contains(TOKEN_PREFIX) })
    }

    pub(crate) async fn ask(&self, app: &str) -> Result<WithAuthor<App>, ClientError> {
        let path = format!("/apps/{}", path_segment(app));
        match self.purpose {
            Purpose::ReadBuilds => self.controller.get_json(&path).await,
            Purpose::Clone => self.controller.get_json(&format!("{path}/clone")).await,
            Purpose::Push => self.controller.send_json(Method::POST, &format!("{path}/push"), &()).await,
        }
    }

    /// Cuts the response off when the client loses its right. That stops a build, as if the client had left.
    pub(crate) fn guard(self, app_id: String, response: Response) -> Response {
        if !self.is_revocable {
            return response;
        }
        let revoked = async move {
            loop {
                tokio::time::sleep(RECHECK_INTERVAL).await;
                if self.ask(&app_id).await.is_err_and(|err| matches!(err.status(), Some(401 | 403 | 404))) {
                    return;
                }
            }
        };
        response.map(|body| Body::from_stream(body.into_data_stream().take_until(revoked)))
    }
}
