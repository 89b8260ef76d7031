//! Refuses what a caller may not do, and says which role is missing and who can grant it.
//!
//! An object that the caller may not even read does not exist for them.

use std::collections::BTreeSet;

use flynn_store as store;
use flynn_store::access::OwnedApp;
use flynn_store::{AppUuid, Error, Result, forbidden};
use flynn_types::access::{Action, Role};
use flynn_types::team::LoginRule;
use sqlx::PgConnection;
use uuid::Uuid;

use super::caller::{Caller, Rights};
use crate::audit;

/// How many people a refusal names.
const MAX_GRANTORS: usize = 3;

impl Caller {
    pub fn require_admin(&self) -> Result<()> {
        match self.rights {
            _ if self.is_admin() => Ok(()),
            Rights::Everything => Err(self.beyond_scope("manage the cluster")),
            _ => Err(forbidden("only cluster administrators may do this: `flynn user` shows who they are")),
        }
    }

    /// Refuses a token that is limited to some apps or actions.
    pub fn require_unlimited(&self, activity: &str) -> Result<()> {
        if self.scope.is_unlimited() { Ok(()) } else { Err(self.beyond_scope(activity)) }
    }

    /// Checks the app that a request is about, which may have been deleted.
    pub async fn require(&self, sql: &mut PgConnection, action: Action, app_id: &str) -> Result<OwnedApp> {
        let owned = store::access::get(sql, AppUuid::parse(app_id)?).await?;
        self.require_on(sql, action, &owned).await?;
        Ok(owned)
    }

    /// Checks an app that the body of a request names.
    pub async fn find_app(&self, sql: &mut PgConnection, action: Action, name: &str) -> Result<OwnedApp> {
        let owned = store::access::find(sql, name).await.map_err(|err| err.naming("app", name))?;
        self.require_on(sql, action, &owned).await.map_err(|err| err.naming("app", name))?;
        Ok(owned)
    }

    pub async fn require_on(&self, sql: &mut PgConnection, action: Action, owned: &OwnedApp) -> Result<()> {
        audit::concerns_app(owned, self.may(Action::Reveal, owned));
        if self.may(action, owned) {
            return Ok(());
        }
        if !self.may_with_strong_login(Action::Read, owned) {
            return Err(Error::Concealed);
        }
        self.check_login_rule(&owned.team)?;

        let (name, role) = (&owned.app.name, action.required_role(owned.is_protected));
        if !self.scope.has_action(action) {
            return Err(self.beyond_scope(&format!("do this to {name}, which needs the action \"{action}\"")));
        }
        let app = if owned.is_protected { format!("the protected app {name}") } else { format!("the app {name}") };
        let grantors = grantors(sql, &owned.team, Some(owned.id)).await?;
        Err(forbidden(&format!(
            "you need the role {role} for {app}; {grantors} can grant it: flynn -a {name} access add {} --role {role}",
            self.name
        )))
    }

    /// A resource belongs to the apps that use it. Returns them.
    pub async fn require_on_resource(&self, sql: &mut PgConnection, action: Action, id: Uuid) -> Result<Vec<OwnedApp>> {
        let owners = store::access::of_resource(sql, id).await?;
        if owners.is_empty() && !self.is_admin() {
            return Err(Error::Concealed);
        }
        for owned in &owners {
            self.require_on(sql, action, owned).await?;
        }
        Ok(owners)
    }

    pub async fn require_in_team(&self, sql: &mut PgConnection, role: Role, team: &str) -> Result<()> {
        self.require_unlimited("act for a team")?;
        store::team::quota(sql, team).await?;
        audit::concerns_team(team);
        self.check_login_rule(team)?;
        if self.role_in_team(team).ok_or(Error::Concealed)? >= role {
            return Ok(());
        }

        let grantors = grantors(sql, team, None).await?;
        Err(forbidden(&format!(
            "you need the role {role} in the team {team}; {grantors} can grant it: flynn team add {team} {} --role {role}",
            self.name
        )))
    }

    /// For images, which are uploaded before they have an app.
    pub async fn require_on_some_app(&self, sql: &mut PgConnection, action: Action) -> Result<()> {
        if self.is_admin() || !self.apps(sql, action).await?.is_empty() {
            Ok(())
        } else if self.scope.has_action(action) {
            Err(forbidden("you need the role developer for an app; the admins in `flynn team` can grant it"))
        } else {
            Err(self.beyond_scope(&format!("do this, which needs the action \"{action}\"")))
        }
    }

    /// Returns the apps to which the caller may do this, newest first.
    pub async fn apps(&self, sql: &mut PgConnection, action: Action) -> Result<Vec<OwnedApp>> {
        let member = self.email.as_deref().filter(|_| matches!(self.rights, Rights::Member { .. }));
        let mut apps = store::access::list(sql, member).await?;
        apps.retain(|owned| self.may(action, owned));
        Ok(apps)
    }

    /// Keeps the objects of which the caller may read an app.
    pub async fn filter<T>(
        &self,
        sql: &mut PgConnection,
        mut objects: Vec<T>,
        app_ids: fn(&T) -> Vec<&str>,
    ) -> Result<Vec<T>> {
        if !self.is_admin() {
            let apps = self.apps(sql, Action::Read).await?;
            let visible: BTreeSet<_> = apps.iter().map(|owned| owned.app.id.as_str()).collect();
            objects.retain(|object| app_ids(object).iter().any(|id| visible.contains(id)));
        }
        Ok(objects)
    }

    pub(crate) fn check_login_rule(&self, team: &str) -> Result<()> {
        let Some(rule) = self.unmet_rules.get(team) else { return Ok(()) };
        let remedy = match rule {
            LoginRule::SingleSignOn if self.api_token.is_some() => "log in by single sign-on, and create a new token",
            LoginRule::SingleSignOn => "log in to the dashboard by single sign-on, and run `flynn login` again",
            LoginRule::SecondFactor | LoginRule::Any => "turn it on under Account in the dashboard",
        };
        Err(forbidden(&format!("the team {team} requires {} of {}: {remedy}", rule.requirement(), self.name)))
    }

    fn beyond_scope(&self, activity: &str) -> Error {
        forbidden(&format!(
            "the token {:?} may not {activity}: `flynn token create` makes a wider one",
            self.credential
        ))
    }
}

async fn grantors(sql: &mut PgConnection, team: &str, app_id: Option<AppUuid>) -> Result<String> {
    let grants = store::grant::list(sql, team, app_id).await?;
    let admins = grants.iter().filter(|grant| grant.role == Role::Admin).map(|grant| grant.email.as_str());
    let admins: Vec<_> = admins.take(MAX_GRANTORS).collect();
    Ok(if admins.is_empty() { "a cluster administrator".to_owned() } else { admins.join(" or ") })
}
