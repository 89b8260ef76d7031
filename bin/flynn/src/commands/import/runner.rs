//! Finds the slug runner image for apps built by `git push`.

use flynn_backup::runner::{RECEIVER, STACK, choose};
use flynn_controller_client::Client;
use flynn_types::controller::Release;

use crate::failure::Failure;
use crate::output;

/// Returns the id of the cluster's runner image for a release.
pub(super) async fn find(controller: &Client, release: &Release) -> Result<String, Failure> {
    let receiver = controller.app_release(RECEIVER).await?;
    let receiver = receiver
        .ok_or_else(|| Failure::new("the app was built by `git push`, but this cluster has no git receiver"))?;
    let stack = release.meta.get(STACK).map_or("", String::as_str);
    let (id, is_own) = choose(&receiver.env, stack)
        .ok_or_else(|| Failure::new(format!("gitreceive env missing slugrunner image for stack {stack:?}")))?;
    if !is_own {
        output::message(&format!("WARNING: the cluster has no image for stack {stack:?}; the app gets the usual one"));
    }
    Ok(id.to_owned())
}
