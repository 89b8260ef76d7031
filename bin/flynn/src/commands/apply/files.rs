//! The files on this computer that a project's file may read: those of its git repository, or else those of its folder.

use std::io::{Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use flynn_controller_client::Client;
use flynn_project_types::{Checkout, MAX_UPLOAD_PIECES, PlanRequest, UPLOAD_PIECE_BYTES};
use http::{HeaderMap, Method};

use crate::failure::Failure;
use crate::output;
use crate::progress::Progress;

pub(super) struct LocalFiles {
    pub(super) checkout: Checkout,
}

impl LocalFiles {
    /// Sets the request's file names, relative to the repository.
    pub(super) fn open(names: &[&str], request: &mut PlanRequest) -> Result<Self, Failure> {
        let mut paths = Vec::new();
        for name in names {
            paths.push(
                Path::new(name).canonicalize().map_err(|err| Failure::new(format!("cannot read {name}: {err}")))?,
            );
        }
        let folder = paths.first().and_then(|path| path.parent()).unwrap_or(Path::new(".")).canonicalize()?;

        // A repository in the home folder is for its settings, and must not open all of it to a downloaded file.
        let home = std::env::home_dir().and_then(|home| home.canonicalize().ok());
        let top = git(&folder, &["rev-parse", "--show-toplevel"])
            .and_then(|top| PathBuf::from(top.trim_end()).canonicalize().ok());
        let is_ignored = git(&folder, &["check-ignore", "--quiet", "."]).is_some();
        let top = top.filter(|top| Some(top) != home.as_ref() && (!is_ignored || *top == folder));

        let listing = ["ls-files", "-z", "--others", "--ignored", "--exclude-standard", "--directory"];
        let ignored = top.as_ref().and_then(|top| git(top, &listing)).unwrap_or_default();
        let ignored = ignored.split_terminator('\0').map(|path| path.trim_end_matches('/').to_owned()).collect();

        let root = top.unwrap_or_else(|| folder.clone());
        request.default_name = folder.file_name().unwrap_or_default().to_string_lossy().into_owned();
        request.folder = relative(&root, &folder)?;
        request.files = paths.iter().map(|path| relative(&root, path)).collect::<Result<_, _>>()?;
        Ok(Self { checkout: Checkout::new(&root, ignored)? })
    }

    /// Sends a folder to build, and returns the upload's id.
    pub(super) async fn upload(&self, controller: &Client, folder: &str) -> Result<String, Failure> {
        output::message(&format!("==> Upload ./{}", output::escape_controls(folder)));
        let mut archive =
            self.checkout.pack(folder, GzEncoder::new(tempfile::tempfile()?, Compression::fast()))?.finish()?;
        let pieces = archive.stream_position()?.div_ceil(UPLOAD_PIECE_BYTES as u64);
        if pieces > MAX_UPLOAD_PIECES.unsigned_abs() {
            let failure = Failure::new(format!(
                "./{folder} has {pieces} MB after compression, and may have {MAX_UPLOAD_PIECES} MB"
            ));
            return Err(failure.hint("the files that git ignores are left out"));
        }

        let id = format!("{:032x}", rand::random::<u128>());
        let mut progress = Progress::new(false);
        archive.rewind()?;
        for position in 0..pieces {
            let mut piece = Vec::new();
            progress.advance((&archive).take(UPLOAD_PIECE_BYTES as u64).read_to_end(&mut piece)?);
            let body = futures_util::stream::iter([Ok(Bytes::from(piece))]);
            controller
                .http()
                .upload(Method::PUT, &format!("/project-uploads/{id}/{position}"), &HeaderMap::new(), body)
                .await?;
        }
        Ok(id)
    }
}

/// Returns `None` if git fails or is missing.
fn git(folder: &Path, arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).current_dir(folder).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

fn relative(root: &Path, path: &Path) -> Result<String, Failure> {
    let inner = path
        .strip_prefix(root)
        .map_err(|_| Failure::new(format!("{} is outside of {}", path.display(), root.display())))?;
    Ok(inner.iter().map(|part| part.to_string_lossy()).collect::<Vec<_>>().join("/"))
}
