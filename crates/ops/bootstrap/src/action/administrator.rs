//! The link with which the first administrator gets an account.

use flynn_types::access::Invitation;
use serde::Deserialize;

use super::Outcome;
use crate::context::Context;
use crate::error::{Result, ResultExt as _};

/// Does nothing in a restored cluster that has an administrator.
#[derive(Deserialize)]
pub(crate) struct InviteAdministrator {}

impl InviteAdministrator {
    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
        let controller = context.controller().await?;
        let failed = || "invite the first administrator".to_owned();
        let users = match controller.users().await {
            // The cluster's first bootstrap was that of an earlier release, whose controller still runs.
            Err(err) if err.is_not_found() => return Ok(Outcome::empty()),
            users => users.with_context(failed)?,
        };
        if users.iter().any(|user| user.is_admin) {
            return Ok(Outcome::empty());
        }

        let new = Invitation { is_admin: true, ..Invitation::default() };
        let invitation = controller.invite(&new).await.with_context(failed)?;
        context.print(&format!(
            "\nOpen this link to create the first administrator. `flynn-host admin-link` prints a new one.\n\n{}\n",
            invitation.url
        ));
        Ok(Outcome::empty())
    }
}
