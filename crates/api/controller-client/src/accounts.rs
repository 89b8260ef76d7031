//! Requests about a person's logins, and about what remains after a person has left.

use flynn_http_client::{ClientError, path_segment};
use flynn_types::access::Invitation;
use flynn_types::account::{Footprint, Login, SentInvitation};
use http::Method;

use crate::Client;
use crate::operations::if_supported;

impl Client {
    /// Like [`Self::invite`], but also returns whether the cluster has mailed the link.
    pub async fn send_invitation(&self, new: &Invitation) -> Result<SentInvitation, ClientError> {
        self.http.send_json(Method::POST, "/invitations", new).await
    }

    /// Returns the caller's logins, oldest first, or `None` for an older controller.
    pub async fn logins(&self) -> Result<Option<Vec<Login>>, ClientError> {
        if_supported(self.http.get_json("/logins").await)
    }

    pub async fn end_login(&self, id: &str) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &format!("/logins/{}", path_segment(id))).await
    }

    /// Ends all logins of the caller. Tokens for scripts stay. Returns `None` for an older controller.
    pub async fn end_all_logins(&self) -> Result<Option<()>, ClientError> {
        if_supported(self.http.send(Method::DELETE, "/logins").await)
    }

    /// Returns what a person may know and has set up, or `None` for an older controller. An empty team or app means all that the
    /// caller manages.
    pub async fn footprint(&self, email: &str, team: &str, app: &str) -> Result<Option<Footprint>, ClientError> {
        let [email, team, app] = [email, team, app].map(path_segment);
        if_supported(self.http.get_json(&format!("/users/{email}/footprint?team={team}&app={app}")).await)
    }
}
