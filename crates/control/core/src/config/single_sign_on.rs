//! The settings of single sign-on.

use flynn_types::access::Role;
use flynn_types::controller::check_app_name;
use flynn_types::secret::Secret;
use url::Url;

use super::error::ConfigError;

/// The settings of single sign-on.
#[derive(Clone, Debug)]
pub struct SingleSignOn {
    pub issuer: String,
    pub client_id: String,
    pub client_secret: Secret,
    pub scopes: String,
    pub groups_claim: String,
    /// Each group with a team and the role in it.
    pub groups: Vec<(String, String, Role)>,
    pub ca_cert: String,
    /// Whether an address counts without the claim `email_verified`, or against it. `None` leaves that to the cluster's age.
    pub trusts_email: Option<bool>,
}

impl SingleSignOn {
    /// Reads the variables that start with `OIDC_`. `var` returns an empty text for one that is not set.
    pub fn from_vars(var: &impl Fn(&str) -> String) -> Result<Option<Self>, ConfigError> {
        let invalid = |name, expected| ConfigError::Invalid { name, text: var(name), expected };
        let or =
            |name, default: &str| Some(var(name)).filter(|text| !text.is_empty()).unwrap_or_else(|| default.to_owned());
        let issuer = var("OIDC_ISSUER");
        if issuer.is_empty() {
            return Ok(None);
        }
        if !Url::parse(&issuer).is_ok_and(|url| matches!(url.scheme(), "http" | "https")) {
            return Err(invalid("OIDC_ISSUER", "an address such as https://login.example.com"));
        }
        if var("OIDC_CLIENT_ID").is_empty() {
            return Err(invalid("OIDC_CLIENT_ID", "set together with OIDC_ISSUER"));
        }

        let trusts_email = match var("OIDC_TRUST_EMAIL").as_str() {
            "" => None,
            text => Some(text.parse().map_err(|_| invalid("OIDC_TRUST_EMAIL", "true or false"))?),
        };
        let groups: Option<_> =
            var("OIDC_GROUPS").split(',').filter(|rule| !rule.trim().is_empty()).map(group_rule).collect();
        Ok(Some(Self {
            issuer,
            client_id: var("OIDC_CLIENT_ID"),
            client_secret: var("OIDC_CLIENT_SECRET").into(),
            scopes: or("OIDC_SCOPES", "openid email profile"),
            groups_claim: or("OIDC_GROUPS_CLAIM", "groups"),
            groups: groups
                .ok_or_else(|| invalid("OIDC_GROUPS", "rules such as GROUP=TEAM:developer, separated by commas"))?,
            ca_cert: var("OIDC_CA_CERT"),
            trusts_email,
        }))
    }
}

fn group_rule(rule: &str) -> Option<(String, String, Role)> {
    let (group, grant) = rule.rsplit_once('=')?;
    let (team, role) = grant.trim().split_once(':')?;
    check_app_name(team).ok()?;
    Some((group.trim().to_owned(), team.to_owned(), role.parse().ok()?))
}
