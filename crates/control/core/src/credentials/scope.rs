//! Permissions of the tokens of outside issuers.

use std::collections::BTreeMap;

use axum::http::Method;
use flynn_types::access::Action;

/// The permissions of a credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    All,
    /// Permissions by app id.
    Apps(BTreeMap<String, Vec<String>>),
}

/// An app id and the permissions for that app.
pub(super) type Grant = (String, Vec<String>);

fn is_admin_scope(permission: &str) -> bool {
    matches!(permission, "*" | "cluster:admin")
}

impl Access {
    /// A token without scopes and grants predates them, and allows everything.
    pub fn from_token(scopes: Vec<String>, grants: Vec<Grant>) -> Self {
        let everything = scopes.is_empty() && grants.is_empty() || scopes.iter().any(|scope| is_admin_scope(scope));
        if everything { Self::All } else { Self::Apps(grants.into_iter().collect()) }
    }

    /// Outside issuers know only reading, which includes the variables, and writing.
    pub fn may(&self, action: Action, app_id: &str) -> bool {
        let method = match action {
            Action::Read | Action::Reveal => Method::GET,
            Action::Operate | Action::Deploy | Action::Run | Action::Delete => Method::POST,
            Action::Manage => return false,
        };
        self.allows(&method, &format!("/apps/{app_id}"))
    }

    pub fn allows(&self, method: &Method, path: &str) -> bool {
        let Self::Apps(grants) = self else { return true };
        let mut segments = path.split('/').filter(|segment| !segment.is_empty());
        let (Some("apps"), Some(app)) = (segments.next(), segments.next()) else { return false };
        let Some(permissions) = grants.get(app) else { return false };
        let sufficient: &[&str] = match *method {
            Method::GET | Method::HEAD => &["app:read", "app:write", "app:deploy"],
            _ => &["app:write", "app:deploy"],
        };
        permissions.iter().any(|permission| is_admin_scope(permission) || sufficient.contains(&permission.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_allow_what_they_grant() {
        let access = |scopes: &[&str], grants: &[(&str, &[&str])]| {
            let own = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
            let grants = grants.iter().map(|(app, permissions)| ((*app).to_owned(), own(permissions))).collect();
            Access::from_token(own(scopes), grants)
        };
        for everything in [access(&[], &[]), access(&["*"], &[]), access(&["x", "cluster:admin"], &[("a", &[])])] {
            assert_eq!(everything, Access::All);
        }
        let scoped = access(&["x"], &[("a", &["app:read"]), ("b", &["app:deploy"]), ("c", &["*"]), ("d", &["other"])]);
        for (method, path, allowed) in [
            (Method::GET, "/apps/a", true),
            (Method::HEAD, "/apps/a/release", true),
            (Method::POST, "/apps/a", false),
            (Method::POST, "/apps/a/deploy", false),
            (Method::GET, "/apps/b", true),
            (Method::POST, "/apps/b/deploy", true),
            (Method::PUT, "/apps/b/scale/r", true),
            (Method::DELETE, "/apps/c", true),
            (Method::GET, "/apps/d", false),
            (Method::GET, "/apps/e", false),
            (Method::GET, "/apps", false),
            (Method::GET, "/releases", false),
            (Method::GET, "/events", false),
        ] {
            assert_eq!(scoped.allows(&method, path), allowed, "{method} {path}");
        }
    }
}
