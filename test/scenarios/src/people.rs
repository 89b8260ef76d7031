//! People with an account, who act with their own credentials instead of the cluster's key.

use anyhow::Context as _;
use http::{Method, Request, header};
use serde_json::{Value, json};

use crate::{Platform, Response, block_on};

const PASSWORD: &str = "a long enough password";
const MAX_RESPONSE_LEN: usize = 16 << 20;
/// The example of RFC 7636, appendix B.
const VERIFIER: &str = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
const CHALLENGE: &str = "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM";
const OUT_OF_BAND: &str = "urn:ietf:wg:oauth:2.0:oob";

/// The token of a login, or one that `flynn token create` has printed.
#[derive(Clone, Debug)]
pub struct Credential(pub String);

impl Credential {
    /// Returns a shell's command line in which the client acts with this credential.
    pub fn typing(&self, line: &str) -> String {
        format!("export FLYNN_TOKEN={}; {line}", self.0)
    }
}

impl Platform {
    /// Invites a person, who sets a password and logs in as `flynn login` does.
    pub fn join(&self, email: &str, team: &str, role: &str) -> anyhow::Result<Credential> {
        let invitation =
            self.call(Method::POST, "/invitations", json!({"email": email, "team": team, "role": role}))?;
        let (_, secret) = invitation["url"].as_str().and_then(|url| url.split_once('#')).context("a link")?;
        let acceptance = json!({"secret": secret, "password": PASSWORD});
        let cookies = self.cluster.dir().join(format!("cookies-{email}")).display().to_string();
        self.post_to_site("/auth/invitation/accept", &cookies, &acceptance.to_string())?;

        let request = json!({
            "client_id": "flynn-cli",
            "redirect_uri": OUT_OF_BAND,
            "code_challenge": CHALLENGE,
            "code_challenge_method": "S256",
        });
        let authorized = self.post_to_site("/auth/authorize", &cookies, &request.to_string())?;

        let code = field(&authorized, "code")?;
        let form =
            format!("grant_type=authorization_code&code={code}&code_verifier={VERIFIER}&redirect_uri={OUT_OF_BAND}");
        Ok(Credential(field(&self.post_to_site("/oauth/token", &cookies, &form)?, "access_token")?))
    }

    /// Like [`Self::api`], with another credential than the cluster's key.
    pub fn api_as(
        &self,
        credential: &Credential,
        method: Method,
        path: &str,
        body: &Value,
    ) -> anyhow::Result<Response> {
        let url = self.cluster.host(0).url(80)?;
        let request = Request::builder()
            .method(method)
            .uri(format!("{url}{path}"))
            .header(header::HOST, Self::domain("controller"))
            .header(header::AUTHORIZATION, format!("Bearer {}", credential.0))
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::ACCEPT, "application/json")
            .body(if body.is_null() { String::new() } else { body.to_string() }.into())?;

        let response = block_on(flynn_http::Client::new(&url).send_as_is(request, MAX_RESPONSE_LEN))?;
        Ok(Response { status: response.status(), body: response.into_body() })
    }

    /// The site answers only by HTTPS. `cookies` is the file in which curl keeps them.
    fn post_to_site(&self, path: &str, cookies: &str, body: &str) -> anyhow::Result<String> {
        let (host, site) = (self.cluster.host(0), format!("https://{}", Self::domain("dashboard")));
        let (address, origin, url) =
            (format!("*:443:{}", host.ip()), format!("Origin: {site}"), format!("{site}{path}"));
        host.output([
            "curl",
            "-fsSk",
            "--resolve",
            &address,
            "-H",
            &origin,
            "-b",
            cookies,
            "-c",
            cookies,
            "--json",
            body,
            &url,
        ])
    }
}

fn field(response: &str, name: &str) -> anyhow::Result<String> {
    let body: Value = serde_json::from_str(response)?;
    Ok(body[name].as_str().with_context(|| format!("{body} has no {name}"))?.to_owned())
}
