//! Saves and restores the buildpacks' cache directory. Cache errors never fail a build.

use std::io;
use std::path::Path;
use std::process::Stdio;

use bytes::Bytes;
use flynn_receiver_client::Receiver;
use flynn_types::error::with_causes;
use futures_util::StreamExt as _;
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

/// Unpacks the last build's cache and returns its summary.
pub(crate) async fn fetch(receiver: &Receiver, dirs: &BuildDirs, stack: &str) -> TreeSummary {
    let dir = dirs.cache();
    let fetched = match receiver.open("/cache", "fetch the build cache").await {
        Ok(Some(download)) => unpack(user::command("tar", &dir), download).await.map_err(|err| with_causes(&err)),
        Ok(None) => Ok(()),
        Err(err) => Err(with_causes(&err)),
    };
    if let Err(err) = &fetched {
        output::warning(format_args!("cannot restore the build cache: {err}"));
    }
    // Compiled files of another stack would need its libraries.
    if fetched.is_err() || stack_of(&dir) != stack {
        let emptied = std::fs::remove_dir_all(&dir).and_then(|()| user::create_dir(&dir));
        if let Err(err) = emptied {
            output::warning(format_args!("cannot remove the partial build cache: {err}"));
        }
    }
    files::summarize(&dir).unwrap_or_default()
}

fn stack_of(cache: &Path) -> String {
    let mut names = std::fs::read_dir(cache).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let marked = names.find_map(|name| Some(name.to_str()?.strip_prefix(STACK_MARKER)?.to_owned()));
    marked.unwrap_or_else(|| UNMARKED_STACK.to_owned())
}

/// Uploads the cache if it differs from `before`.
pub(crate) async fn save(receiver: &Receiver, dirs: &BuildDirs, stack: &str, before: TreeSummary) {
    let dir = dirs.cache();
    match files::summarize(&dir) {
        Ok(current) if current == before => {}
        Ok(current) if current.bytes > MAX_CACHE_SIZE => output::warning(format_args!(
            "{} MiB exceed the build cache's limit: the cache is not saved",
            current.bytes >> 20
        )),
        Ok(_) => {
            // It exists if the cache was restored.
            let _ = std::fs::File::create_new(dir.join(format!("{STACK_MARKER}{stack}")));
            if let Err(err) = pack(receiver, &dir).await {
                output::warning(format_args!("cannot save the build cache: {}", with_causes(&err)));
            }
        }
        Err(err) => output::warning(format_args!("cannot save the build cache: {err}")),
    }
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
