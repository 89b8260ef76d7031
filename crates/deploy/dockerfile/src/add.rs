//! What `ADD` does beyond `COPY`: it fetches files and repositories, and unpacks archives.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use flynn_http::{Client, ClientError};
use flynn_layer::decompressed;
use flynn_receiver_client::{FileError, Receiver};
use futures_util::StreamExt as _;
use http::HeaderMap;
use sha2::{Digest as _, Sha256};
use tokio::runtime::Handle;
use url::Url;

use crate::{Ignored, Repository, StepError, build, copy};

/// Has the receiver fetch a repository, which may need its keys, and lays it out in a new folder; returns what of it is to be
/// copied. Blocks, on a thread of a runtime.
pub(crate) fn clone(
    source: &str,
    checksum: Option<&str>,
    folder: &Path,
    receiver: &Receiver,
) -> Result<PathBuf, StepError> {
    let (repository, wanted) = Repository::parse(source, checksum)?;
    let _ = fs::remove_dir_all(folder); // of another step
    let (path, tar) = (format!("/repository?{}", repository.query()), folder.with_extension("tar"));
    if !Handle::current().block_on(receiver.fetch(&path, &tar, "fetch the repository"))? {
        return Err(format!("{source} is not there").into());
    }
    build::unpack(folder, &Ignored::default()).map_err(FileError::at("unpack", folder))?;
    // A link in the repository may lead out of it.
    let found = copy::find(folder, wanted, false).map_err(FileError::at("look for files in", folder))?;
    let inside = |path: &Path| Ok::<_, io::Error>(path.canonicalize()?.starts_with(folder.canonicalize()?));
    let found = found.into_iter().find(|path| inside(path).unwrap_or(false));
    Ok(found.ok_or_else(|| format!("the repository has no {wanted}"))?)
}

/// Fetches a file into a new folder; returns its place there. Blocks, on a thread of a runtime.
pub(crate) fn fetch(source: &str, checksum: Option<&str>, folder: &Path) -> Result<PathBuf, StepError> {
    let unknown = || format!("ADD fetches files by http and https, which {source} is not: let RUN fetch it");
    let url = Url::parse(source).map_err(|_| unknown())?;
    let name = url.path_segments().and_then(|mut names| names.next_back()).unwrap_or_default();
    if !matches!(url.scheme(), "http" | "https") {
        return Err(unknown().into());
    }
    if name.is_empty() {
        return Err(format!("{source} does not end with the name of a file").into());
    }
    let _ = fs::remove_dir_all(folder); // of another step
    let path = folder.join(name);
    let file = fs::create_dir(folder).and_then(|()| File::create(&path)).map_err(FileError::at("write", &path))?;
    let digest = Handle::current().block_on(download(&url, file));
    let digest = digest.map_err(|err| StepError::Fetch { url: source.to_owned(), err: err.into() })?;
    let found = format!("sha256:{digest}");
    match checksum.filter(|wanted| !wanted.eq_ignore_ascii_case(&found)) {
        Some(wanted) => Err(format!("{source} has the checksum {found}, not {wanted}").into()),
        None => Ok(path),
    }
}

async fn download(url: &Url, mut file: File) -> Result<String, ClientError> {
    // Many images trust nobody, and what an image trusts counts, too.
    let known = rustls_native_certs::load_native_certs().certs;
    let roots = known.into_iter().chain(webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter().cloned());
    let client = Client::with_roots(url.as_str(), roots);
    let (mut source, mut hash) = (client.open(url.as_str(), &HeaderMap::new()).await?, Sha256::new());
    while let Some(piece) = source.bytes.next().await.transpose()? {
        hash.update(&piece);
        let written = file.write_all(&piece);
        written.map_err(|err| ClientError::Broken { url: url.to_string(), reason: err.to_string() })?;
    }
    Ok(hex::encode(hash.finalize()))
}

/// Whether a file is a tar, compressed or not, whatever its name.
pub(crate) fn is_archive(path: &Path) -> bool {
    let first =
        |file: File| tar::Archive::new(decompressed(file)?).entries()?.next().transpose().map(|it| it.is_some());
    path.is_file() && File::open(path).and_then(first).unwrap_or(false)
}

/// Unpacks an archive into a folder. Its files belong to whom it says, or to this `owner`.
pub(crate) fn unpack(archive: &Path, to: &Path, owner: Option<(u32, u32)>) -> io::Result<()> {
    fs::create_dir_all(to)?;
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
    fn archives_are_known_by_what_is_in_them() {
        let folder = tempfile::tempdir().unwrap();
        let line =
            "mkdir in; echo 1 >in/file; tar -cf plain in; tar -cJf a.txt in; echo text >b.tar; gzip -c b.tar >c.tgz";
        assert!(Command::new("sh").args(["-ec", line]).current_dir(folder.path()).status().unwrap().success());
        let at = |name: &str| folder.path().join(name);
        let archives = ["plain", "a.txt", "b.tar", "c.tgz", "in", "none"].map(|name| is_archive(&at(name)));
        assert_eq!(archives, [true, true, false, false, false, false]);
        unpack(&at("a.txt"), &at("out/of"), Some((7, 8))).unwrap();
        let file = at("out/of/in/file").metadata().unwrap();
        assert_eq!((file.uid(), file.gid(), file.len()), (7, 8, 2));
    }
}
