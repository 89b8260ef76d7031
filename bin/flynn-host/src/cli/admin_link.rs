//! `flynn-host admin-link`.

use std::process::ExitCode;

use anyhow::Context as _;
use clap::Args;
use flynn_types::access::Invitation;

use super::cluster::connect;
use super::{Outcome, print};

#[derive(Args)]
pub(super) struct AdminLink {
    /// The administrator's address. An existing account loses its password, logins and tokens at once, and its second factor with the link
    email: Option<String>,
}

impl AdminLink {
    pub(super) async fn run(self) -> Outcome {
        let controller = connect()?.controller().await?;
        let users = controller.users().await.context("list the cluster's people, which needs an updated controller")?;
        let email = self.email.unwrap_or_default().trim().to_lowercase();
        let is_reset = users.iter().any(|user| user.email == email);

        let invitation =
            controller.invite(&Invitation { email, is_admin: true, is_reset, ..Invitation::default() }).await?;
        print(&format!("{}\n", invitation.url));
        Ok(ExitCode::SUCCESS)
    }
}
