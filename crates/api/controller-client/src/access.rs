//! Requests about people, teams, tokens and the audit log.

use flynn_http_client::{ClientError, Egress, path_segment};
use flynn_types::access::{
    AUTHOR_HEADER, Action, Amounts, AppAccess, AppAccessChange, AuditEntry, Identity, Invitation, Role, Team, Token,
    User, WithAuthor,
};
use flynn_types::controller::{App, Deployment};
use http::Method;
use serde_json::{Value, json};

use crate::Client;
use crate::commands::app_path;
use crate::operations::if_supported;

pub(crate) fn path(segments: &[&str]) -> String {
    segments.iter().map(|segment| format!("/{}", path_segment(segment))).collect()
}

impl Client {
    /// Names the person for whom a component acts. The controller ignores the name from other callers.
    #[must_use]
    pub fn on_behalf_of(mut self, name: &str, address: &str) -> Self {
        for (header, value) in [(AUTHOR_HEADER, name), ("x-forwarded-for", address)] {
            self.http = self.http.with_headers([(&header.to_owned(), &value.to_owned())]);
        }
        self
    }

    pub async fn identity(&self) -> Result<Identity, ClientError> {
        self.http.get_json("/identity").await
    }

    pub async fn users(&self) -> Result<Vec<User>, ClientError> {
        self.http.get_json("/users").await
    }

    pub async fn delete_user(&self, email: &str) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &path(&["users", email])).await
    }

    pub async fn set_admin(&self, email: &str, is_admin: bool) -> Result<(), ClientError> {
        let method = if is_admin { Method::PUT } else { Method::DELETE };
        self.http.send(method, &path(&["users", email, "admin"])).await
    }

    pub async fn invitations(&self) -> Result<Vec<Invitation>, ClientError> {
        self.http.get_json("/invitations").await
    }

    pub async fn invite(&self, new: &Invitation) -> Result<Invitation, ClientError> {
        self.http.send_json(Method::POST, "/invitations", new).await
    }

    pub async fn delete_invitation(&self, id: &str) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &path(&["invitations", id])).await
    }

    pub async fn teams(&self) -> Result<Vec<Team>, ClientError> {
        self.http.get_json("/teams").await
    }

    pub async fn team(&self, name: &str) -> Result<Team, ClientError> {
        self.http.get_json(&path(&["teams", name])).await
    }

    pub async fn create_team(&self, name: &str) -> Result<(), ClientError> {
        self.http.send(Method::PUT, &path(&["teams", name])).await
    }

    pub async fn delete_team(&self, name: &str) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &path(&["teams", name])).await
    }

    pub async fn set_quota(&self, team: &str, quota: &Amounts) -> Result<(), ClientError> {
        self.http.put_json(Method::PUT, &path(&["teams", team, "quota"]), quota).await
    }

    /// `None` removes the person from the team.
    pub async fn set_team_role(&self, team: &str, email: &str, role: Option<Role>) -> Result<(), ClientError> {
        self.set_role(&path(&["teams", team, "members", email]), role).await
    }

    /// `None` takes the person's role for this app.
    pub async fn set_app_role(&self, app: &str, email: &str, role: Option<Role>) -> Result<(), ClientError> {
        self.set_role(&app_path(app, &["access", email]), role).await
    }

    async fn set_role(&self, path: &str, role: Option<Role>) -> Result<(), ClientError> {
        match role {
            Some(role) => self.http.put_json(Method::PUT, path, &json!({ "role": role })).await,
            None => self.http.send(Method::DELETE, path).await,
        }
    }

    /// Without a team, the controller takes the caller's only one, or the default team.
    pub async fn create_app_in_team(&self, app: &App, team: Option<&str>) -> Result<App, ClientError> {
        let query = team.map(|team| format!("?team={}", path_segment(team))).unwrap_or_default();
        self.http.send_json(Method::POST, &format!("/apps{query}"), app).await
    }

    pub async fn app_access(&self, app: &str) -> Result<AppAccess, ClientError> {
        self.http.get_json(&app_path(app, &["access"])).await
    }

    pub async fn change_app_access(&self, app: &str, change: &AppAccessChange) -> Result<(), ClientError> {
        self.http.put_json(Method::POST, &app_path(app, &["access"]), change).await
    }

    /// Moves an app although it shares something with apps or people outside of the new team. For cluster administrators.
    pub async fn force_move_app(&self, app: &str, team: &str) -> Result<(), ClientError> {
        let change = AppAccessChange { team: Some(team.to_owned()), is_protected: None };
        self.http.put_json(Method::POST, &format!("{}?force=true", app_path(app, &["access"])), &change).await
    }

    /// Fails with the missing role if the app's secrets are hidden from the caller.
    pub async fn check_may_reveal(&self, app: &str) -> Result<(), ClientError> {
        match self.check_permission(app, Action::Reveal).await? {
            Some(()) => Ok(()),
            // A controller that has the other endpoint records this request as a reveal of the code.
            None => self.http.get_text(&app_path(app, &["clone"])).await.map(drop),
        }
    }

    /// Fails with the missing role if the caller may not do this to the app. Returns `None` for an older controller.
    pub async fn check_permission(&self, app: &str, action: Action) -> Result<Option<()>, ClientError> {
        if_supported(self.http.send(Method::GET, &app_path(app, &["permissions", &action.to_string()])).await)
    }

    /// Lets `egress` connect only to what a job of the app could reach. For downloads that the platform makes for a build.
    pub fn confine(&self, egress: Egress, app: &str) -> Egress {
        let (http, app) = (self.http.clone(), app.to_owned());
        egress.with_gate(move |address| {
            let (http, path) = (http.clone(), app_path(&app, &["fetch-permission", &address.to_string()]));
            async move {
                http.send(Method::GET, &path).await.map_err(|err| match err {
                    ClientError::Status { status: 403, error } => error.message,
                    err => format!("cannot ask the controller whether the app may reach {address}: {err}"),
                })
            }
        })
    }

    pub async fn deployments_with_authors(&self, app: &str) -> Result<Vec<WithAuthor<Deployment>>, ClientError> {
        self.http.get_json(&app_path(app, &["deployments"])).await
    }

    pub async fn tokens(&self) -> Result<Vec<Token>, ClientError> {
        self.http.get_json("/tokens").await
    }

    pub async fn create_token(&self, new: &Token) -> Result<Token, ClientError> {
        self.http.send_json(Method::POST, "/tokens", new).await
    }

    pub async fn revoke_token(&self, id: &str) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &path(&["tokens", id])).await
    }

    /// Returns a page of entries, newest first. `query` has the filter, encoded.
    pub async fn audit_log(&self, query: &str) -> Result<Vec<AuditEntry>, ClientError> {
        self.http.get_json(&format!("/audit?{query}")).await
    }

    /// Adds the rows of a table to another controller of the same version.
    pub async fn copy_access_records(&self, table: &str, to: &Self) -> Result<(), ClientError> {
        let mut rows = self.access_records(table, None).await?;
        while let Some(last) = rows.last().and_then(|row| row["id"].as_str()) {
            to.add_access_records(table, &rows).await?;
            rows = self.access_records(table, Some(last)).await?;
        }
        Ok(())
    }

    /// Returns the page of a table's rows that follows the row with the id `after`. The page after the last one is empty.
    pub async fn access_records(&self, table: &str, after: Option<&str>) -> Result<Vec<Value>, ClientError> {
        let query = after.map(|id| format!("?after={}", path_segment(id))).unwrap_or_default();
        let page: Value = self.http.get_json(&format!("{}{query}", path(&["access-records", table]))).await?;
        Ok(page["rows"].as_array().cloned().unwrap_or_default())
    }

    /// Lists the access that an updated cluster keeps, and that a new one would refuse.
    pub async fn access_warnings(&self) -> Result<Vec<flynn_types::report::Warning>, ClientError> {
        self.http.get_json("/access-warnings").await
    }

    /// Adds rows that another controller of the same version has returned.
    pub async fn add_access_records(&self, table: &str, rows: &[Value]) -> Result<(), ClientError> {
        self.http.put_json(Method::POST, &path(&["access-records", table]), &json!({ "rows": rows })).await
    }
}
