//! What buildpacks keep from one build of an app to the next. Nothing that goes wrong with it fails a build.

use std::io;
use std::path::Path;
use std::process::Stdio;

use bytes::Bytes;
use flynn_receiver_client::Receiver;
use flynn_types::error::with_causes;
use futures_util::StreamExt as _;
use tokio::process::Command;
use tokio_util::io::ReaderStream;

use crate::files::{self, TreeSummary, unpack};
use crate::folders::Folders;
use crate::{BuildError, output, user};

/// Longest cache in bytes, before compression: fetching more takes longer than most downloads that it saves.
const LONGEST: u64 = 4 << 30;

/// Unpacks what the last build kept, and tells what that is.
pub(crate) async fn fetch(receiver: &Receiver, folders: &Folders) -> TreeSummary {
    let folder = folders.cache();
    let fetched = match receiver.open("/cache", "fetch what the last build kept").await {
        Ok(Some(kept)) => unpack(user::command("tar", &folder), kept).await.map_err(|err| with_causes(&err)),
        Ok(None) => Ok(()),
        Err(err) => Err(with_causes(&err)),
    };
    if let Err(err) = fetched {
        output::warning(format_args!("what the last build kept cannot be used: {err}"));
        let emptied = std::fs::remove_dir_all(&folder).and_then(|()| user::make_folder(&folder));
        if let Err(err) = emptied {
            output::warning(format_args!("what is there of it cannot be removed: {err}"));
        }
    }
    files::look(&folder).unwrap_or_default()
}

/// Hands the cache to the receiver, unless it is as it was `before`.
pub(crate) async fn keep(receiver: &Receiver, folders: &Folders, before: TreeSummary) {
    let folder = folders.cache();
    match files::look(&folder) {
        Ok(now) if now == before => {}
        Ok(now) if now.bytes > LONGEST => output::warning(format_args!(
            "{} MiB are too much to keep for the next build: it will begin without",
            now.bytes >> 20
        )),
        Ok(_) => {
            if let Err(err) = pack(receiver, &folder).await {
                output::warning(format_args!("nothing is kept for the next build: {}", with_causes(&err)));
            }
        }
        Err(err) => output::warning(format_args!("nothing is kept for the next build: {err}")),
    }
}

/// Streams a tar, compressed quickly rather than well. The request breaks off when it does not become whole.
async fn pack(receiver: &Receiver, folder: &Path) -> Result<(), BuildError> {
    let mut tar = Command::from(user::command("tar", folder));
    tar.args(["--create", "--file=-", "--use-compress-program=zstd -1 -T0", "."]);
    let failed = |err| BuildError::Start { name: "tar".into(), err };
    let mut child = tar.stdout(Stdio::piped()).kill_on_drop(true).spawn().map_err(failed)?;
    let stdout = child.stdout.take().expect("stdout was asked for as a pipe");
    let end = futures_util::stream::once(async move {
        let status = child.wait().await?;
        if status.success() { Ok(Bytes::new()) } else { Err(io::Error::other(format!("tar ended with {status}"))) }
    });
    let cache = ReaderStream::with_capacity(stdout, 1 << 16).chain(end);
    Ok(receiver.put("/cache", cache, "keep files for the next build").await?)
}
