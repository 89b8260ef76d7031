//! Records a copy whose file turns out to be damaged while somebody reads it, so that `latest` passes over it from then on.

use std::io;

use flynn_backup_plan::copies::{DAMAGED, StoredCopy};
use flynn_core::ApiState;
use flynn_destination::streams::{self, Chunks};
use futures_util::{StreamExt as _, TryStreamExt as _};
use tracing::warn;

use crate::copies;

/// The loss of a copy starts a new backup. `latest` would then bring back the very accident that the restore should undo.
pub(crate) const EARLIER_COPY: &str = "Choose an earlier backup from `flynn backup copies`, and name it with --backup";

/// Passes the data of a copy on, and its error through [`explain`].
pub(crate) fn watch(api: &ApiState, copy: &StoredCopy, data: Chunks) -> Chunks {
    let (api, copy) = (api.clone(), copy.clone());
    let watched = data.or_else(move |err| {
        let (api, copy) = (api.clone(), copy.clone());
        async move { Err(explain(&api, &copy, err).await) }
    });
    watched.boxed()
}

/// Returns the error for the reader. If the error means damage, the copy becomes `unproven`.
pub(crate) async fn explain(api: &ApiState, copy: &StoredCopy, err: io::Error) -> io::Error {
    if !streams::is_damage(&err) {
        return err;
    }

    let backup = &copy.summary.backup;
    // The state of a shared archive is that of its whole backup, whose other members may be intact.
    if copy.has_own_file {
        let reason = format!("{DAMAGED} ({err})");
        let recorded = async { copies::set_damaged(&mut *api.sql().await?, copy.file_name(), &reason).await }.await;
        if let Err(failure) = recorded {
            warn!(backup, item = copy.summary.item, err = failure.message(), "cannot record a damaged copy");
        }
    }
    io::Error::other(format!("the file of the backup {backup} is damaged ({err}). {EARLIER_COPY}"))
}
