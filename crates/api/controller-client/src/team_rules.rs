//! Requests about the login rule, the domains, the limits and the tokens of a team.

use flynn_http_client::ClientError;
use flynn_types::access::Token;
use flynn_types::team::{LoginRule, NewLimit, TeamLimit, TeamRules, UnmetLoginRule};
use http::Method;

use crate::Client;
use crate::access::path;
use crate::operations::if_supported;

impl Client {
    /// Returns `None` for an older controller.
    pub async fn team_rules(&self, team: &str) -> Result<Option<TeamRules>, ClientError> {
        if_supported(self.http.get_json(&path(&["teams", team, "rules"])).await)
    }

    pub async fn set_login_rule(&self, team: &str, rule: LoginRule) -> Result<(), ClientError> {
        self.http.send(Method::PUT, &path(&["teams", team, "login-rule", &rule.to_string()])).await
    }

    /// Returns the teams for which the caller's login is too weak. An older controller has none.
    pub async fn unmet_login_rules(&self) -> Result<Vec<UnmetLoginRule>, ClientError> {
        if_supported(self.http.get_json("/unmet-login-rules").await).map(Option::unwrap_or_default)
    }

    pub async fn reserve_domain(&self, team: &str, domain: &str) -> Result<(), ClientError> {
        self.http.send(Method::PUT, &path(&["teams", team, "domains", domain])).await
    }

    pub async fn release_domain(&self, team: &str, domain: &str) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &path(&["teams", team, "domains", domain])).await
    }

    /// `None` means no limit.
    pub async fn set_team_limit(&self, team: &str, name: TeamLimit, limit: Option<i64>) -> Result<(), ClientError> {
        self.http.put_json(Method::PUT, &path(&["teams", team, "limits", &name.to_string()]), &NewLimit { limit }).await
    }

    /// Resets a limit to its default.
    pub async fn reset_team_limit(&self, team: &str, name: TeamLimit) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &path(&["teams", team, "limits", &name.to_string()])).await
    }

    /// Creates a token that outlasts its creator's membership.
    pub async fn create_team_token(&self, team: &str, new: &Token) -> Result<Token, ClientError> {
        self.http.send_json(Method::POST, &path(&["teams", team, "tokens"]), new).await
    }
}
