//! Shows Go Flynn's client the stacks that it knows. They are never stored.

use flynn_backup::runner::{self, GO_STACK, RECEIVER, STACK};
use flynn_store as store;
use flynn_store::Result;
use flynn_types::controller::{App, Release};
use sqlx::PgConnection;

/// The client's `import` reads the images of its stacks from these variables of the git receiver.
const RUNNER_VARIABLES: [&str; 2] = ["SLUGRUNNER_14_IMAGE_ID", "SLUGRUNNER_18_IMAGE_ID"];

/// Adapts an app's current release to the stacks that the client knows.
pub fn mask(app: &App, release: &mut Release) {
    runner::mask_stack(release);
    if let Some(image) = runner_of_receiver(app, release) {
        for name in RUNNER_VARIABLES {
            release.env.entry(name.to_owned()).or_insert_with(|| image.clone());
        }
    }
}

/// Undoes [`mask`] in a new release, which a client has copied from the current release or from an export.
pub(crate) async fn unmask(sql: &mut PgConnection, app: &App, release: &mut Release) -> Result<()> {
    if let Some(image) = runner_of_receiver(app, release) {
        release.env.retain(|name, value| !RUNNER_VARIABLES.contains(&name.as_str()) || *value != image);
    }
    if !runner::unmask_stack(release) {
        return Ok(());
    }

    // An import has chosen the image by the masked stack.
    let env = store::release::system_env(sql, RECEIVER).await?;
    if let Some((chosen, _)) = runner::choose(&env, GO_STACK)
        && let Some((actual, true)) = runner::choose(&env, &release.meta[STACK])
        && let Some(first) = release.artifact_ids.first_mut()
        && first.as_str() == chosen
    {
        actual.clone_into(first);
    }
    Ok(())
}

/// Returns the image that runs Go Flynn's slugs, if this is the git receiver's release.
fn runner_of_receiver(app: &App, release: &Release) -> Option<String> {
    release.env.get("SLUGRUNNER_24_IMAGE_ID").filter(|_| app.is_system() && app.name == RECEIVER).cloned()
}
