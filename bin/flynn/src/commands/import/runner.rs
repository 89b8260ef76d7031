//! Finds the slug runner image for apps built by `git push`.

use flynn_backup::runner::{RECEIVER, STACK, choose};
use flynn_controller_client::Client;
use flynn_types::controller::Release;

use crate::failure::Failure;
use crate::{deploy, output};

/// Returns the id of the cluster's runner image for a release.
pub(super) async fn find(controller: &Client, release: &Release) -> Result<String, Failure> {
    if controller.app_release(RECEIVER).await?.is_none() {
        return Err(Failure::new("the app was built by `git push`, but this cluster has no git receiver"));
    }
    let is_runner = |name: &str| name.starts_with("SLUGRUNNER_") && name.ends_with("_IMAGE_ID");
    let receiver = deploy::current_with(controller, RECEIVER, is_runner).await?;
    let stack = release.meta.get(STACK).map_or("", String::as_str);
    let (id, is_own) = choose(&receiver.env, stack)
        .ok_or_else(|| Failure::new(format!("gitreceive env missing slugrunner image for stack {stack:?}")))?;
    deploy::check_value_revealed(controller, RECEIVER, id).await?;
    if !is_own {
        output::message(&format!("WARNING: the cluster has no image for stack {stack:?}; the app gets the usual one"));
    }
    Ok(id.to_owned())
}
