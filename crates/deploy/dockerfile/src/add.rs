//! The features that `ADD` has beyond `COPY`: downloads, git repositories and archive extraction.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use flynn_http::{Client, ClientError, Egress};
use flynn_layer::decompressed;
use flynn_receiver_client::{FileError, Receiver};
use futures_util::StreamExt as _;
use http::{HeaderMap, HeaderValue, header};
use percent_encoding::percent_decode_str;
use sha2::{Digest as _, Sha256};
use tokio::runtime::Handle;
use url::Url;

use crate::{IgnoreRules, Repository, StepError, build, copy};

/// Fetches a repository through the receiver, which holds the SSH key, and unpacks it into a new directory. Returns the
/// path to copy. Must run on a blocking thread of the runtime.
pub(crate) fn clone(
    source: &str,
    checksum: Option<&str>,
    dir: &Path,
    receiver: &Receiver,
) -> Result<PathBuf, StepError> {
    let (repository, subdir) = Repository::parse(source, checksum)?;
    let _ = fs::remove_dir_all(dir); // left by an earlier step
    let path = format!("/repository?{}", repository.query());
    let tar = dir.with_extension("tar");
    if !Handle::current().block_on(receiver.fetch(&path, &tar, "fetch the repository"))? {
        return Err(format!("{source} was not found").into());
    }
    build::unpack(dir, &IgnoreRules::default()).map_err(FileError::at("unpack", dir))?;
    // A symlink in the repository may point outside of it.
    let found = copy::find(dir, subdir, false).map_err(FileError::at("look for files in", dir))?;
    let inside = |path: &Path| Ok::<_, io::Error>(path.canonicalize()?.starts_with(dir.canonicalize()?));
    let found = found.into_iter().find(|path| inside(path).unwrap_or(false));
    Ok(found.ok_or_else(|| format!("the repository has no {subdir}"))?)
}

/// Downloads a file into a new directory and returns its path. Must run on a blocking thread of the runtime.
pub(crate) fn fetch(source: &str, checksum: Option<&str>, dir: &Path, egress: Egress) -> Result<PathBuf, StepError> {
    let unknown = || format!("ADD supports only http and https: fetch {source} with RUN");
    let url = Url::parse(source).map_err(|_| unknown())?;
    let decoded = percent_decode_str(url.path()).decode_utf8_lossy();
    let name = decoded.rsplit('/').next().unwrap_or_default();
    if !matches!(url.scheme(), "http" | "https") {
        return Err(unknown().into());
    }
    if matches!(name, "" | "." | "..") {
        return Err(format!("{source} does not end with the name of a file").into());
    }
    let _ = fs::remove_dir_all(dir); // left by an earlier step
    let path = dir.join(name);
    let file = fs::create_dir(dir).and_then(|()| File::create(&path)).map_err(FileError::at("write", &path))?;
    let digest = Handle::current().block_on(download(&url, file, egress));
    let digest = digest.map_err(|err| StepError::Fetch { url: source.to_owned(), err: err.into() })?;
    let found = format!("sha256:{digest}");
    match checksum.filter(|expected| !expected.eq_ignore_ascii_case(&found)) {
        Some(expected) => Err(format!("{source} has the checksum {found}, not {expected}").into()),
        None => Ok(path),
    }
}

async fn download(url: &Url, mut file: File, egress: Egress) -> Result<String, ClientError> {
    // Many images have no root certificates, so trust the built-in ones as well as the image's.
    let egress = egress.with_roots(webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter().cloned());
    let client = Client::with_egress(url.as_str(), &egress);
    let headers = HeaderMap::from_iter([(header::ACCEPT, HeaderValue::from_static("*/*"))]);
    let mut source = client.open(url.as_str(), &headers).await?;
    let mut hash = Sha256::new();
    while let Some(chunk) = source.bytes.next().await.transpose()? {
        hash.update(&chunk);
        let written = file.write_all(&chunk);
        written.map_err(|err| ClientError::Broken { url: url.to_string(), reason: err.to_string() })?;
    }
    Ok(hex::encode(hash.finalize()))
}

/// Whether a file's content is a tar, compressed or not.
pub(crate) fn is_archive(path: &Path) -> bool {
    let first =
        |file: File| tar::Archive::new(decompressed(file)?).entries()?.next().transpose().map(|it| it.is_some());
    path.is_file() && File::open(path).and_then(first).unwrap_or(false)
}

/// Unpacks an archive into a directory. `owner` overrides the owners in the archive.
pub(crate) fn unpack(archive: &Path, to: &Path, owner: Option<(u32, u32)>) -> io::Result<()> {
    copy::create_dirs(to, owner)?;
    let mut tar = tar::Archive::new(decompressed(File::open(archive)?)?);
    tar.set_preserve_permissions(true);
    tar.set_preserve_ownerships(owner.is_none());
    let Some((uid, gid)) = owner else { return tar.unpack(to) };
    for entry in tar.entries()? {
        let mut entry = entry?;
        let path = to.join(entry.path()?);
        if entry.unpack_in(to)? {
            std::os::unix::fs::lchown(path, Some(uid), Some(gid))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;
    use std::process::Command;

    use super::*;

    #[test]
    fn archives_are_detected_by_content() {
        let dir = tempfile::tempdir().unwrap();
        let line =
            "mkdir in; echo 1 >in/file; tar -cf plain in; tar -cJf a.txt in; echo text >b.tar; gzip -c b.tar >c.tgz";
        assert!(Command::new("sh").args(["-ec", line]).current_dir(dir.path()).status().unwrap().success());
        let at = |name: &str| dir.path().join(name);
        let archives = ["plain", "a.txt", "b.tar", "c.tgz", "in", "none"].map(|name| is_archive(&at(name)));
        assert_eq!(archives, [true, true, false, false, false, false]);
        unpack(&at("a.txt"), &at("out/of"), Some((7, 8))).unwrap();
        let file = at("out/of/in/file").metadata().unwrap();
        assert_eq!((file.uid(), file.gid(), file.len()), (7, 8, 2));
    }
}
