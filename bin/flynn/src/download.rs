//! Waits while the cluster downloads an engine or a part of a stack for its first use.

use flynn_controller_client::{Client, ClientError};
use flynn_types::parts::NewDownload;

use crate::failure::Failure;
use crate::output;
use crate::status_line::Activity;

/// Prints nothing if the hosts have all layers. `what` names them, as in "the engine of mysql".
pub(crate) async fn wait(controller: &Client, app: &str, request: &NewDownload, what: &str) -> Result<(), Failure> {
    let mut activity = None;
    let show = |download| {
        if activity.take().is_none() {
            output::message(&format!("Downloading {what}, which this cluster uses for the first time."));
        }
        activity = Some(Activity::begin(format!("Downloading: {download}")));
    };

    match controller.download(app, request, show).await {
        Err(ClientError::Status { status: 400, error }) => {
            Err(Failure::new(format!("cannot download {what}: {}", error.message)))
        }
        // The command's next request meets any other obstacle too, and explains it better.
        _ => Ok(()),
    }
}

/// Waits for the images of a release.
pub(crate) async fn images(controller: &Client, app: &str, artifacts: &[String], what: &str) -> Result<(), Failure> {
    wait(controller, app, &NewDownload { artifacts: artifacts.to_vec(), ..NewDownload::default() }, what).await
}
