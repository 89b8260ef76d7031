//! Registry credentials for pulling an app's base images. Only builds have them in their environment; the app's jobs do
//! not.

use flynn_oci::{AUTH_CONFIG, InvalidReference, Login, Logins, Reference};

use crate::context::Context;
use crate::failure::Failure;
use crate::{deploy, output, prompt};

/// The process type of build jobs. Releases do not declare it by default.
const BUILDER: &str = "slugbuilder";

/// Sets the credentials for a registry, or removes them if `user` is `None`.
pub(super) async fn set(context: &Context, registry: &str, user: Option<&str>) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let invalid = |err: InvalidReference| Failure::new(err.to_string()).hint("a registry is named like `ghcr.io`");
    format!("{registry}/a").parse::<Reference>().map_err(invalid)?;
    let login = user.map(|user| {
        let password = prompt::secret(&format!("Password or token of {user} at {registry}: "))?;
        Ok::<_, Failure>(Login { user: user.to_owned(), password: password.into() })
    });
    let login = login.transpose()?;
    let mut release = deploy::base(&controller.with_secrets(&[AUTH_CONFIG]), app).await?;
    let env = &mut release.processes.entry(BUILDER.to_owned()).or_default().env;
    let existing = env.get(AUTH_CONFIG).map(String::as_str).unwrap_or_default();
    deploy::check_value_revealed(&controller, app, existing).await?;
    let changed = Logins::change(existing, registry, login.as_ref());
    let changed = changed.map_err(|err| Failure::new(format!("{AUTH_CONFIG} of {BUILDER}: {err}")))?;
    env.insert(AUTH_CONFIG.to_owned(), changed);
    deploy::create(&controller, app, release).await?;
    match user {
        Some(user) => output::message(&format!("Builds of {app} fetch from {registry} as {user}.")),
        None => output::message(&format!("Builds of {app} have no login for {registry}.")),
    }
    Ok(())
}
