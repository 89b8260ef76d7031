//! Talks to an OpenID Connect provider: discovery, the code flow with PKCE, and the checks of the ID token.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::{Request, header};
use base64::Engine as _;
use flynn_core::config::SingleSignOn;
use flynn_http::{Client, ClientError, Egress};
use flynn_types::access::Role;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use url::{Url, form_urlencoded};

use super::oauth;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// The token names its algorithm, so the list is fixed, and has none with a shared secret.
const ALGORITHMS: [Algorithm; 7] = [
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::ES256,
    Algorithm::ES384,
    Algorithm::EdDSA,
];

#[derive(Debug, thiserror::Error)]
pub(super) enum ProviderError {
    #[error("cannot ask the provider")]
    Request(#[from] ClientError),
    #[error("the provider's ID token is invalid")]
    Token(#[from] jsonwebtoken::errors::Error),
    #[error(
        "the person is in too many groups for the provider to list: have it send only the groups that are assigned to Flynn"
    )]
    TooManyGroups,
    #[error("the provider {0}")]
    Unexpected(String),
}

/// The random values that tie the provider's answers to one login in one browser.
#[derive(Serialize, Deserialize)]
pub(super) struct Challenge {
    pub(super) state: String,
    nonce: String,
    verifier: String,
}

/// A person as the provider knows them.
pub(super) struct Profile<'a> {
    /// The issuer and the subject. Addresses change hands, so they identify nobody.
    pub(super) identity: String,
    /// Empty if the provider has none.
    pub(super) email: String,
    /// `None` if the provider does not say.
    pub(super) is_email_verified: Option<bool>,
    pub(super) name: String,
    pub(super) roles: BTreeMap<&'a str, Role>,
}

#[derive(Deserialize)]
struct Metadata {
    issuer: String,
    authorization_endpoint: Url,
    token_endpoint: Url,
    jwks_uri: Url,
    userinfo_endpoint: Option<Url>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

impl Challenge {
    pub(super) fn random() -> Self {
        let [state, nonce, verifier] = rand::random::<[[u8; 32]; 3]>().map(hex::encode);
        Self { state, nonce, verifier }
    }
}

/// A client of the provider that the settings name.
pub(super) struct Provider<'s> {
    pub(super) settings: &'s SingleSignOn,
}

impl<'s> Provider<'s> {
    fn client(&self, url: &str) -> Client {
        Client::with_egress(url, &Egress::default().with_pem_roots(&self.settings.ca_cert))
            .with_timeout(REQUEST_TIMEOUT)
    }

    async fn metadata(&self) -> Result<Metadata, ProviderError> {
        let issuer = self.settings.issuer.trim_end_matches('/');
        let metadata: Metadata = self.client(issuer).get_json("/.well-known/openid-configuration").await?;
        if metadata.issuer.trim_end_matches('/') != issuer {
            return Err(ProviderError::Unexpected(format!(
                "calls itself {}, which is not OIDC_ISSUER",
                metadata.issuer
            )));
        }
        Ok(metadata)
    }

    pub(super) async fn login_url(&self, challenge: &Challenge, redirect: &str) -> Result<Url, ProviderError> {
        let mut url = self.metadata().await?.authorization_endpoint;
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", &self.settings.client_id),
            ("redirect_uri", redirect),
            ("scope", &self.settings.scopes),
            ("state", &challenge.state),
            ("nonce", &challenge.nonce),
            ("code_challenge", &oauth::challenge_of(&challenge.verifier)),
            ("code_challenge_method", "S256"),
        ]);
        Ok(url)
    }

    /// Returns the person to whom the provider has given this code.
    pub(super) async fn profile(
        &self,
        challenge: &Challenge,
        redirect: &str,
        code: &str,
    ) -> Result<Profile<'s>, ProviderError> {
        let metadata = self.metadata().await?;
        let fields = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect),
            ("code_verifier", &challenge.verifier),
        ];
        let tokens = self.request_tokens(&metadata, fields.to_vec()).await?;
        let keys = self.client(&self.settings.issuer).get_json(metadata.jwks_uri.as_str()).await?;
        let mut claims = self.verify(text(&tokens["id_token"]), &keys, &metadata.issuer, &challenge.nonce)?;

        // Beyond 200 groups, Entra ID sends a reference to its own API. That must not count as being in no group.
        let has_overage = !claims["_claim_names"][&self.settings.groups_claim].is_null() || claims["hasgroups"] == true;

        // Many providers put nothing but the subject into the ID token.
        let lacks_claims = claims["email"].is_null()
            || (claims[&self.settings.groups_claim].is_null() && !self.settings.groups.is_empty());
        if let Some(url) = metadata.userinfo_endpoint.filter(|_| lacks_claims) {
            let client =
                self.client(url.as_str()).with_authorization(&format!("Bearer {}", text(&tokens["access_token"])));
            let details: BTreeMap<String, Value> = client.get_json(url.as_str()).await?;
            if details.get("sub") != claims.get("sub") {
                return Err(ProviderError::Unexpected("has sent the details of another person".to_owned()));
            }
            details.into_iter().for_each(|(name, value)| claims[name] = value);
        }

        let groups_claim = &self.settings.groups_claim;
        if has_overage && claims[groups_claim].is_null() && !self.settings.groups.is_empty() {
            return Err(ProviderError::TooManyGroups);
        }

        // Some providers send the truth value as text.
        let verified = &claims["email_verified"];
        Ok(Profile {
            identity: format!("{} {}", metadata.issuer, text(&claims["sub"])),
            email: text(&claims["email"]).to_owned(),
            is_email_verified: verified.as_bool().or_else(|| text(verified).parse().ok()),
            name: text(&claims["name"]).to_owned(),
            roles: self.roles(&claims[&self.settings.groups_claim]),
        })
    }

    async fn request_tokens<'a>(
        &'a self,
        metadata: &Metadata,
        mut fields: Vec<(&'a str, &'a str)>,
    ) -> Result<Value, ProviderError> {
        let url = metadata.token_endpoint.as_str();
        let mut request = Request::post(url).header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let methods = metadata.token_endpoint_auth_methods_supported.as_ref();
        let secret = self.settings.client_secret.expose();
        if secret.is_empty() {
            fields.push(("client_id", &self.settings.client_id));
        } else if methods.is_none_or(|methods| methods.iter().any(|method| method == "client_secret_basic")) {
            let parts = [&self.settings.client_id, secret]
                .map(|part| form_urlencoded::byte_serialize(part.as_bytes()).collect::<String>());
            let encoded = base64::prelude::BASE64_STANDARD.encode(parts.join(":"));
            request = request.header(header::AUTHORIZATION, format!("Basic {encoded}"));
        } else {
            fields.extend([("client_id", self.settings.client_id.as_str()), ("client_secret", secret)]);
        }

        let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        let request = request
            .body(body.into())
            .map_err(|_| ProviderError::Unexpected(format!("has the invalid endpoint {url}")))?;
        let response = self.client(url).send_as_is(request, MAX_RESPONSE_BYTES).await?;
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        if !response.status().is_success() {
            return Err(ProviderError::Unexpected(format!(
                "refuses the code with {}: {}",
                response.status(),
                text(&body["error"])
            )));
        }
        Ok(body)
    }

    /// Returns the claims of an ID token that the issuer has signed for this client and this login.
    fn verify(&self, token: &str, keys: &Value, issuer: &str, nonce: &str) -> Result<Value, ProviderError> {
        let header = jsonwebtoken::decode_header(token)?;
        // The set may have keys of kinds that the library does not know.
        let mut keys = keys["keys"].as_array().into_iter().flatten().filter_map(|key| Jwk::deserialize(key).ok());
        let key = keys
            .find(|key| header.kid.is_none() || key.common.key_id == header.kid)
            .filter(|_| ALGORITHMS.contains(&header.alg));
        let key = key.ok_or_else(|| {
            ProviderError::Unexpected(format!("signs with {:?}, by no public key of its own", header.alg))
        })?;

        let mut validation = Validation::new(header.alg);
        validation.set_issuer(&[issuer]);
        validation.set_audience(&[&self.settings.client_id]);
        validation.set_required_spec_claims(&["iss", "aud", "exp", "sub"]);
        let claims = jsonwebtoken::decode::<Value>(token, &DecodingKey::from_jwk(&key)?, &validation)?.claims;
        if claims["nonce"] != nonce || claims.get("azp").is_some_and(|party| *party != self.settings.client_id) {
            return Err(ProviderError::Unexpected("has sent the token of another login".to_owned()));
        }
        Ok(claims)
    }

    /// The highest role in each team wins. Some providers send a single group without a list.
    fn roles(&self, groups: &Value) -> BTreeMap<&'s str, Role> {
        let groups = groups.as_array().map_or(std::slice::from_ref(groups), Vec::as_slice);
        let mut roles = BTreeMap::new();
        for (_, team, role) in self.settings.groups.iter().filter(|(group, ..)| groups.iter().any(|own| own == group)) {
            let best = roles.entry(team.as_str()).or_insert(*role);
            *best = (*role).max(*best);
        }
        roles
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use base64::prelude::BASE64_URL_SAFE_NO_PAD;
    use flynn_core::config::ConfigError;
    use jsonwebtoken::{EncodingKey, Header};
    use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
    use serde_json::json;

    use super::*;

    const ISSUER: &str = "https://login.example.com";

    fn settings(groups: &str) -> Result<Option<SingleSignOn>, ConfigError> {
        let vars = BTreeMap::from([("OIDC_ISSUER", ISSUER), ("OIDC_CLIENT_ID", "flynn"), ("OIDC_GROUPS", groups)]);
        SingleSignOn::from_vars(&|name| vars.get(name).copied().unwrap_or_default().to_owned())
    }

    #[test]
    fn only_a_token_of_the_issuer_for_this_login_is_accepted() {
        let settings = settings("").unwrap().unwrap();
        let provider = Provider { settings: &settings };
        let [own, foreign] = [(); 2].map(|()| KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap());
        let [x, y] = [1..33, 33..65].map(|part| BASE64_URL_SAFE_NO_PAD.encode(&own.public_key_raw()[part]));
        let keys = json!({ "keys": [{ "kty": "EC", "crv": "P-256", "x": x, "y": y }] });
        let is_accepted = |key: &KeyPair, name: &str, value: Value| {
            let mut claims = json!({ "iss": ISSUER, "aud": "flynn", "sub": "1", "nonce": "n", "exp": u32::MAX });
            claims[name] = value;
            let token = jsonwebtoken::encode(
                &Header::new(Algorithm::ES256),
                &claims,
                &EncodingKey::from_ec_der(key.serialized_der()),
            );
            provider.verify(&token.unwrap(), &keys, ISSUER, "n").is_ok()
        };

        assert!(is_accepted(&own, "sub", json!("2")));
        assert!(!is_accepted(&foreign, "sub", json!("2")));
        assert!(!is_accepted(&own, "exp", json!(1000)));
        for name in ["iss", "aud", "azp", "nonce"] {
            assert!(!is_accepted(&own, name, json!("other")), "{name}");
        }
    }

    #[test]
    fn a_person_in_several_groups_gets_the_highest_role() {
        let rules = settings("leads=web:admin, All Staff=web:viewer,ops=infra:admin,").unwrap().unwrap();
        let valid = Provider { settings: &rules };

        assert_eq!(valid.roles(&json!(["leads", "All Staff"])), [("web", Role::Admin)].into());
        assert_eq!(valid.roles(&json!("All Staff")), [("web", Role::Viewer)].into());
        assert!(valid.roles(&Value::Null).is_empty());
        assert!(settings("leads=web").is_err() && settings("leads=web:owner").is_err());
    }
}
