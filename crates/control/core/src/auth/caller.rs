//! The sender of a request, and what they may do. Pure.

use std::collections::BTreeMap;

use flynn_store::access::OwnedApp;
use flynn_store::token::Scope;
use flynn_types::access::{Action, Role};
use flynn_types::team::LoginRule;
use uuid::Uuid;

use super::component::Component;
use crate::credentials::{self, Access};

/// An authenticated caller with their present rights.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The name in the audit log.
    pub name: String,
    /// The name of the key or token.
    pub credential: String,
    /// Set for people and their tokens.
    pub email: Option<String>,
    /// Set for the tokens of `flynn token`, but not for logins.
    pub api_token: Option<Uuid>,
    /// The id of the browser's or the client's login.
    pub login: Option<Uuid>,
    /// The strictest rule of a team that the credential meets.
    pub login_strength: LoginRule,
    /// The teams in which the person's roles do not count, because their login is too weak.
    pub unmet_rules: BTreeMap<String, LoginRule>,
    pub rights: Rights,
    pub scope: Scope,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rights {
    /// The cluster's key, or a cluster administrator.
    Everything,
    Component(Component),
    /// Roles by the name of the team, and by the id of the app.
    Member {
        teams: BTreeMap<String, Role>,
        apps: BTreeMap<String, Role>,
    },
    /// A limited token of an outside issuer.
    Outside(Access),
}

impl Caller {
    pub fn new(name: &str, credential: String, rights: Rights) -> Self {
        Self {
            name: name.to_owned(),
            credential,
            email: None,
            api_token: None,
            login: None,
            login_strength: LoginRule::Any,
            unmet_rules: BTreeMap::new(),
            rights,
            scope: Scope::default(),
        }
    }

    /// Returns the caller for the changes that the controller makes by itself.
    pub fn cluster_key() -> Self {
        Self::new(credentials::CLUSTER_KEY, String::new(), Rights::Everything)
    }

    /// Whether the caller stands above teams. A component does, but only at the endpoints that it needs.
    pub fn is_admin(&self) -> bool {
        matches!(self.rights, Rights::Everything | Rights::Component(_)) && self.scope.is_unlimited()
    }

    /// Administrators may exceed quotas and use one app's objects in another, and so may the worker. A push may not.
    pub fn is_bound_by_teams(&self) -> bool {
        !self.is_admin() || self.component() == Some(Component::Receiver)
    }

    /// Whether the controller has issued the credential, and so can revoke it.
    pub fn is_revocable(&self) -> bool {
        self.email.is_some() || self.api_token.is_some()
    }

    /// Returns the address by which lists are filtered, or `None` for an administrator, whose lists are complete.
    pub fn member(&self) -> Option<&str> {
        (!self.is_admin()).then(|| self.email.as_deref().unwrap_or_default())
    }

    pub fn component(&self) -> Option<Component> {
        if let Rights::Component(component) = self.rights { Some(component) } else { None }
    }

    /// A limited token has no role in any team.
    pub fn role_in_team(&self, team: &str) -> Option<Role> {
        match &self.rights {
            _ if self.is_admin() => Some(Role::Admin),
            _ if self.unmet_rules.contains_key(team) => None,
            Rights::Member { teams, .. } if self.scope.is_unlimited() => teams.get(team).copied(),
            _ => None,
        }
    }

    pub fn may(&self, action: Action, owned: &OwnedApp) -> bool {
        !self.unmet_rules.contains_key(&owned.team) && self.may_with_strong_login(action, owned)
    }

    pub(super) fn may_with_strong_login(&self, action: Action, owned: &OwnedApp) -> bool {
        let has_right = match &self.rights {
            Rights::Everything => true,
            Rights::Component(component) => component.may(action, &owned.app),
            Rights::Member { teams, apps } => {
                let role = teams.get(&owned.team).max(apps.get(&owned.app.id));
                !owned.app.is_system() && role >= Some(&action.required_role(owned.is_protected))
            }
            Rights::Outside(access) => {
                let needs_admin = owned.is_protected && action.required_role(true) == Role::Admin;
                !needs_admin && access.may(action, &owned.app.id)
            }
        };
        has_right && self.scope.has_app(owned) && self.scope.has_action(action)
    }
}
