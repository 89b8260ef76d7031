//! The places that hold a repository. None of them is trusted.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use flynn_http_client::{Client, Egress};
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::header::{HeaderMap, RANGE};
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};
use tokio_util::io::ReaderStream;

use crate::{ReleaseError, Target, Version};

/// The file of a bundle that names the version whose files it has.
pub const BUNDLE_VERSION_FILE: &str = "version";
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const CHUNK_SIZE: usize = 256 << 10;

/// A web server, a directory or a bundle. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Source(Location);

#[derive(Clone, Debug)]
enum Location {
    Web(Box<Client>),
    Directory(PathBuf),
    /// With the offset and length of each file.
    Bundle(PathBuf, Arc<BTreeMap<PathBuf, (u64, u64)>>),
}

/// The bytes of a file from `offset` on.
pub(crate) struct Body {
    /// The requested offset, or 0 if the source cannot resume.
    pub(crate) offset: u64,
    pub(crate) chunks: BoxStream<'static, io::Result<Bytes>>,
}

impl Source {
    /// Takes an HTTP or HTTPS URL, or else a path. Requests use the proxies of the environment.
    pub fn parse(location: &str) -> Self {
        if !location.starts_with("http://") && !location.starts_with("https://") {
            return Self::directory(Path::new(location.strip_prefix("file://").unwrap_or(location)));
        }
        let var = |name: &str| std::env::var(name).or_else(|_| std::env::var(name.to_uppercase())).unwrap_or_default();
        let egress = Egress::default().with_proxies(&var("http_proxy"), &var("https_proxy"), &var("no_proxy"));
        Self::web(Client::with_egress(location, &egress))
    }

    /// The repository at the client's base URL.
    pub fn web(client: Client) -> Self {
        Self(Location::Web(Box::new(client.with_stall_limit(STALL_TIMEOUT))))
    }

    pub fn directory(path: &Path) -> Self {
        Self(Location::Directory(path.to_owned()))
    }

    /// Opens a tar of a repository, and returns the version that it claims to have.
    pub async fn bundle(path: &Path) -> Result<(Self, Version), ReleaseError> {
        let index = index_of(path).map_err(ReleaseError::file("read the bundle", path))?;
        let source = Self(Location::Bundle(path.to_owned(), Arc::new(index)));
        let text = source.read(BUNDLE_VERSION_FILE, 100).await.map_err(|err| source.error(BUNDLE_VERSION_FILE, err))?;
        let version = String::from_utf8_lossy(&text).trim().parse();
        let version = version.map_err(|err| source.error(BUNDLE_VERSION_FILE, io::Error::other(err)))?;
        Ok((source, version))
    }

    /// Returns false for a file that a bundle leaves out. Other sources are not asked.
    pub fn may_have(&self, target: &Target) -> bool {
        match &self.0 {
            Location::Bundle(_, index) => index.contains_key(Path::new(&target.path())),
            Location::Web(_) | Location::Directory(_) => true,
        }
    }

    /// Fails with `NotFound` if there is no such file.
    pub(crate) async fn open(&self, name: &str, offset: u64) -> io::Result<Body> {
        match &self.0 {
            Location::Web(client) => match (open_url(client, name, offset).await, name.strip_prefix("targets/")) {
                // The files of a release on GitHub are all in one folder.
                (Err(err), Some(flat_name)) if err.kind() == io::ErrorKind::NotFound => {
                    open_url(client, flat_name, offset).await
                }
                (opened, _) => opened,
            },
            Location::Directory(dir) => open_range(&dir.join(name), (0, u64::MAX), offset).await,
            Location::Bundle(path, index) => {
                open_range(path, *index.get(Path::new(name)).ok_or(io::ErrorKind::NotFound)?, offset).await
            }
        }
    }

    pub(crate) async fn read(&self, name: &str, max_bytes: usize) -> io::Result<Vec<u8>> {
        let mut body = self.open(name, 0).await?;
        let mut content = Vec::new();
        while let Some(chunk) = body.chunks.try_next().await? {
            content.extend_from_slice(&chunk);
            if content.len() > max_bytes {
                return Err(io::Error::other(format!("it is longer than {max_bytes} bytes")));
            }
        }
        Ok(content)
    }

    pub(crate) fn error(&self, name: &str, source: io::Error) -> ReleaseError {
        ReleaseError::Read { origin: self.to_string(), name: name.to_owned(), source }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Location::Web(client) => f.write_str(client.base()),
            Location::Directory(path) | Location::Bundle(path, _) => path.display().fmt(f),
        }
    }
}

/// Reads only the headers of the tar.
fn index_of(bundle: &Path) -> io::Result<BTreeMap<PathBuf, (u64, u64)>> {
    let file = std::fs::File::open(bundle)?;
    let length = file.metadata()?.len();
    let mut archive = tar::Archive::new(file);
    let mut index = BTreeMap::new();
    for entry in archive.entries_with_seek()? {
        // The tar library's message would quote the bytes that it found.
        let entry = entry.map_err(|_| io::Error::other("it is not an uncompressed tar file, or it is cut off"))?;
        if entry.raw_file_position().saturating_add(entry.size()) > length {
            return Err(io::Error::other("it is cut off: copy it again"));
        }
        index.insert(entry.path()?.into_owned(), (entry.raw_file_position(), entry.size()));
    }
    Ok(index)
}

async fn open_range(path: &Path, (start, length): (u64, u64), offset: u64) -> io::Result<Body> {
    let mut file = tokio::fs::File::open(path).await?;
    file.seek(SeekFrom::Start(start + offset)).await?;
    let rest = file.take(length.saturating_sub(offset));
    Ok(Body { offset, chunks: ReaderStream::with_capacity(rest, CHUNK_SIZE).boxed() })
}

async fn open_url(client: &Client, name: &str, offset: u64) -> io::Result<Body> {
    let mut headers = HeaderMap::new();
    if offset > 0 {
        headers.insert(RANGE, format!("bytes={offset}-").try_into().map_err(io::Error::other)?);
    }
    let download = client.open(&format!("/{name}"), &headers).await.map_err(|err| {
        let Some(status) = err.status() else { return io::Error::other(err) };
        // Buckets that may not be listed answer 403 for missing files.
        let kind = if matches!(status, 403 | 404 | 410) { io::ErrorKind::NotFound } else { io::ErrorKind::Other };
        // The client's error would quote the body, which is usually a page of HTML.
        io::Error::new(kind, format!("the server answers with HTTP status {status}"))
    })?;
    let offset = if download.status == 206 { offset } else { 0 };
    Ok(Body { offset, chunks: download.bytes.map_err(io::Error::other).boxed() })
}
