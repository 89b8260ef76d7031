//! Deletes the files that only a deleted release or a finished build used.

use flynn_database::tasks::ReleaseCleanup;
use flynn_store::NewEvent;
use flynn_types::controller::{EventType, ReleaseDeletion, ReleaseDeletionEvent};

use super::{DeletionError, delete_file, finish_with_event};
use crate::Context;
use crate::queue::{JobOutcome, Lease};

pub(crate) async fn run(context: &Context, arguments: ReleaseCleanup, lease: &Lease) -> JobOutcome {
    let event = |files: Vec<String>, error: String| {
        let deletion = ReleaseDeletion {
            app_id: arguments.app.to_string(),
            release_id: arguments.release.to_string(),
            remaining_apps: None,
            deleted_files: Some(files),
        };
        let data = ReleaseDeletionEvent { release_deletion: Some(deletion), error };
        NewEvent::new(EventType::ReleaseDeletion, arguments.release.as_str(), &data).app_str(arguments.app.as_str())
    };
    let deleted = async {
        let files = arguments.files.clone().unwrap_or_default();
        for uri in &files {
            lease.ensure_valid().await?;
            delete_file(context, uri).await?;
        }
        if arguments.release.as_str().is_empty() {
            return Ok(JobOutcome::Done);
        }
        finish_with_event(context, lease, event(files, String::new())).await?;
        Ok::<_, DeletionError>(JobOutcome::Recorded)
    };
    match deleted.await {
        Ok(outcome) => outcome,
        Err(failure) => failure.report(context, |error| event(Vec::new(), error)).await,
    }
}
