//! Switches on automatic certificates.

use flynn_acme::LETS_ENCRYPT;
use flynn_types::acme::AcmeConfig;
use flynn_types::router::RouteKind;
use serde::Deserialize;

use super::outcome::Outcome;
use crate::context::Context;
use crate::error::{Result, ResultExt as _};

/// Orders certificates for all routes so far. Does nothing without an address.
#[derive(Deserialize)]
pub(crate) struct EnableAcme {
    email: String,
    /// Empty for Let's Encrypt.
    #[serde(default)]
    directory: String,
}

impl EnableAcme {
    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
        if self.email.is_empty() || context.is_done() {
            return Ok(Outcome::empty());
        }
        let controller = context.controller().await?;
        let config = AcmeConfig {
            enabled: true,
            contact_email: self.email,
            directory_url: if self.directory.is_empty() { LETS_ENCRYPT.to_owned() } else { self.directory },
            terms_of_service_agreed: true,
            ..AcmeConfig::default()
        };
        controller.set_acme_config(&config).await.with_context(|| "switch on automatic certificates".into())?;
        for app in controller.apps().await.with_context(|| "list the apps".into())? {
            let routes =
                controller.app_routes(&app.id).await.with_context(|| format!("list the routes of {}", app.name))?;
            for route in routes.iter().filter(|route| route.kind == RouteKind::Http) {
                let managed = controller.set_managed_domain(&app.id, route, Some(&route.domain)).await;
                managed.with_context(|| format!("order a certificate for {}", route.domain))?;
            }
        }
        Ok(Outcome::text("certificates arrive within a minute, if the domain points to these hosts"))
    }
}
