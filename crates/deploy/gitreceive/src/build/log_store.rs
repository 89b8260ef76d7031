//! What builds said, for who asks later: a file of the blob store each.

use chrono::{NaiveDateTime, Utc};
use flynn_blobstore_client::Blobstore;
use flynn_controller_client::ClientError;
use flynn_types::build::PastBuild;
use tracing::warn;

/// Builds of an app that are kept.
const KEPT: usize = 20;
/// In names, which sort by it.
const TIME: &str = "%Y%m%dT%H%M%SZ";
const DEPLOYED: &str = "deployed";
const FAILED: &str = "failed";

/// What only builds of an app need.
pub(crate) fn folder(app_id: &str) -> String {
    format!("/builds/{app_id}")
}

/// Stores what a build said, and removes the oldest. A build does not fail for this.
pub(crate) async fn keep(blobstore: &Blobstore, app_id: &str, revision: &str, deployed: bool, text: Vec<u8>) {
    let revision: String = revision.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).take(40).collect();
    let end = if deployed { DEPLOYED } else { FAILED };
    let (folder, name) = (folder(app_id), format!("{}-{revision}-{end}", Utc::now().format(TIME)));
    let kept = async {
        blobstore.put(&format!("{folder}/{name}"), text.into()).await?;
        let mut names = blobstore.list(&folder).await?;
        names.retain(|name| !name.ends_with('/'));
        for name in names.iter().take(names.len().saturating_sub(KEPT)) {
            blobstore.delete(name).await?;
        }
        Ok::<_, ClientError>(())
    };
    if let Err(err) = kept.await {
        warn!(%err, app_id, "what a build said is not kept");
    }
}

/// The last builds, newest first.
pub(crate) async fn list(blobstore: &Blobstore, app_id: &str) -> Result<Vec<PastBuild>, ClientError> {
    let names = blobstore.list(&folder(app_id)).await?;
    Ok(names.iter().rev().filter_map(|name| read(name.rsplit('/').next()?)).collect())
}

/// What a build said.
pub(crate) async fn text(
    blobstore: &Blobstore,
    app_id: &str,
    id: &str,
) -> Result<Option<flynn_http::Download>, ClientError> {
    if read(id).is_none() { Ok(None) } else { blobstore.get(&format!("{}/{id}", folder(app_id))).await }
}

fn read(name: &str) -> Option<PastBuild> {
    let mut parts = name.splitn(3, '-');
    let (time, revision, end) = (parts.next()?, parts.next()?, parts.next()?);
    let ended_at = NaiveDateTime::parse_from_str(time, TIME).ok()?.and_utc();
    let deployed = match end {
        DEPLOYED => true,
        FAILED => false,
        _ => return None,
    };
    Some(PastBuild { id: name.to_owned(), revision: revision.to_owned(), deployed, ended_at: ended_at.into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_tell_what_became_of_a_build() {
        let build = read("20261221T043413Z-4be5a1-deployed").unwrap();
        assert_eq!((build.revision.as_str(), build.deployed), ("4be5a1", true));
        assert!(!read("20261221T043413Z-4be5a1-failed").unwrap().deployed);
        for wrong in ["../x", "now-a-failed", "20261221T043413Z-a-other"] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
