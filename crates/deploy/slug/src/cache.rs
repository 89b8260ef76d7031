//! Saves and restores the buildpacks' cache directory. Cache errors never fail a build.

use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use flynn_receiver_client::Receiver;
use flynn_types::error::with_causes;
use futures_util::StreamExt as _;
use serde::{Deserialize, Serialize};
use tokio::process::Command;
use tokio_util::io::ReaderStream;

use crate::dirs::BuildDirs;
use crate::files::{self, TreeSummary, unpack};
use crate::{BuildError, output, user};

/// In uncompressed bytes. Fetching more takes longer than most of the downloads that it saves.
const MAX_CACHE_SIZE: u64 = 4 << 30;
/// An empty file in the cache has this prefix and the name of the stack that wrote it.
const STACK_MARKER: &str = ".stack-";
/// The stack of caches without that file.
const UNMARKED_STACK: &str = "heroku-24";

/// While a host keeps the cache, the receiver's copy is renewed only at this age, or after the size has changed by a tenth.
const MAX_STORED_AGE: Duration = Duration::from_secs(24 * 3600);
const NOTABLE_SHARE: u64 = 10;

/// Describes the receiver's copy of the cache, from which a build on another host starts.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct StoredCache {
    bytes: u64,
    at: SystemTime,
}

/// Where this build's cache has come from.
#[derive(Clone, Copy)]
pub(crate) enum Origin {
    Workspace(StoredCache),
    Receiver(TreeSummary),
}

impl StoredCache {
    fn is_close_to(self, current: TreeSummary) -> bool {
        self.at.elapsed().is_ok_and(|age| age < MAX_STORED_AGE)
            && self.bytes.abs_diff(current.bytes) <= self.bytes / NOTABLE_SHARE
    }
}

/// Unpacks the last build's cache, unless it was `kept` in the workspace.
pub(crate) async fn fetch(receiver: &Receiver, dirs: &BuildDirs, stack: &str, kept: Option<StoredCache>) -> Origin {
    let dir = dirs.cache();
    let fetched = match (receiver.open("/cache", "fetch the build cache").await, kept) {
        // Deleting the stored cache also clears the one in the workspace.
        (Ok(None), _) => Ok(false),
        (_, Some(stored)) => return Origin::Workspace(stored),
        (Ok(Some(download)), None) => {
            unpack(user::command("tar", &dir), download).await.map(|()| true).map_err(|err| with_causes(&err))
        }
        (Err(err), None) => Err(with_causes(&err)),
    };
    if let Err(err) = &fetched {
        output::warning(format_args!("cannot restore the build cache: {err}"));
    }

    // Compiled files of another stack would need its libraries.
    if fetched != Ok(true) || stack_of(&dir) != stack {
        let emptied = std::fs::remove_dir_all(&dir).and_then(|()| user::create_dir(&dir));
        if let Err(err) = emptied {
            output::warning(format_args!("cannot remove the partial build cache: {err}"));
        }
    }
    Origin::Receiver(files::summarize(&dir).unwrap_or_default())
}

fn stack_of(cache: &Path) -> String {
    let mut names = std::fs::read_dir(cache).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let marked = names.find_map(|name| Some(name.to_str()?.strip_prefix(STACK_MARKER)?.to_owned()));
    marked.unwrap_or_else(|| UNMARKED_STACK.to_owned())
}

/// Uploads the cache if the receiver's copy is outdated. Returns `None` if the cache is empty or cannot be saved.
pub(crate) async fn save(receiver: &Receiver, dirs: &BuildDirs, stack: &str, origin: Origin) -> Option<StoredCache> {
    let dir = dirs.cache();
    let warn = |reason: String| output::warning(format_args!("cannot save the build cache: {reason}"));
    let current = files::summarize(&dir).map_err(|err| warn(err.to_string())).ok()?;
    if current.bytes > MAX_CACHE_SIZE {
        let mebibytes = current.bytes >> 20;
        output::warning(format_args!("{mebibytes} MiB exceed the build cache's limit: the cache is not saved"));
        return None;
    }

    match origin {
        Origin::Workspace(stored) if stored.is_close_to(current) => return Some(stored),
        Origin::Receiver(before) if before == current => {}
        _ => {
            // It exists if the cache was restored.
            let _ = std::fs::File::create_new(dir.join(format!("{STACK_MARKER}{stack}")));
            pack(receiver, &dir).await.map_err(|err| warn(with_causes(&err))).ok()?;
        }
    }
    (current.bytes > 0).then(|| StoredCache { bytes: current.bytes, at: SystemTime::now() })
}

/// Uploads a tar with fast compression. Aborts the request if tar fails.
async fn pack(receiver: &Receiver, dir: &Path) -> Result<(), BuildError> {
    let mut tar = Command::from(user::command("tar", dir));
    tar.args(["--create", "--file=-", "--use-compress-program=zstd -1 -T0", "."]);
    let failed = |err| BuildError::Start { name: "tar".into(), err };
    let mut child = tar.stdout(Stdio::piped()).kill_on_drop(true).spawn().map_err(failed)?;
    let stdout = child.stdout.take().expect("stdout is piped");
    let end = futures_util::stream::once(async move {
        let status = child.wait().await?;
        if status.success() { Ok(Bytes::new()) } else { Err(io::Error::other(format!("tar ended with {status}"))) }
    });
    let cache = ReaderStream::with_capacity(stdout, 1 << 16).chain(end);
    Ok(receiver.put("/cache", cache, "upload the build cache").await?)
}
