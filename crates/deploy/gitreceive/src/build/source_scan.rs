//! Scans the source for a Dockerfile, buildpack files and Git LFS pointers.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use flynn_tasks::blocking;

pub(crate) const DOCKERFILE: &str = "Dockerfile";
/// These files select buildpacks.
const BUILDPACK_FILES: [&str; 2] = ["Procfile", ".buildpacks"];
/// The prefix and maximum size of Git LFS pointers (<https://github.com/git-lfs/git-lfs/blob/main/docs/spec.md>).
const LFS_POINTER: &[u8] = b"version https://git-lfs.github.com/spec/v1\n";
const MAX_LFS_POINTER_SIZE: u64 = 1023;

/// The result of the scan.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct SourceScan {
    /// The text of the top-level Dockerfile.
    pub(crate) dockerfile: Option<String>,
    pub(crate) for_buildpacks: bool,
    /// The first Git LFS pointer, and the number of pointers.
    pub(crate) lfs_pointers: Option<(String, usize)>,
}

impl SourceScan {
    /// Scans a tar.
    pub(crate) async fn of(source: &Path) -> io::Result<Self> {
        let source = source.to_owned();
        blocking(move || read(&source)).await?
    }

    /// Returns a warning if the source contains Git LFS pointers.
    pub(crate) fn warning(&self) -> Option<String> {
        let (name, count) = self.lfs_pointers.as_ref()?;
        Some(format!(
            " !     Git LFS has the content of {count} of the files, such as {name}, elsewhere: it was not pushed.\n \
             !     Put it into git itself (`git lfs migrate export --include=\"*\"`), or fetch it in the build."
        ))
    }
}

fn read(source: &Path) -> io::Result<SourceScan> {
    let mut contents = SourceScan::default();
    for entry in tar::Archive::new(File::open(source)?).entries_with_seek()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        let path = path.strip_prefix(".").unwrap_or(&path);
        contents.for_buildpacks |= BUILDPACK_FILES.iter().any(|name| path == Path::new(name));
        if path == Path::new(DOCKERFILE) {
            let mut text = Vec::new();
            entry.read_to_end(&mut text)?;
            contents.dockerfile = Some(String::from_utf8_lossy(&text).into_owned());
        } else if (LFS_POINTER.len() as u64..=MAX_LFS_POINTER_SIZE).contains(&entry.size()) {
            let mut start = [0; LFS_POINTER.len()];
            entry.read_exact(&mut start)?;
            if start == LFS_POINTER {
                contents.lfs_pointers.get_or_insert_with(|| (path.display().to_string(), 0)).1 += 1;
            }
        }
    }
    Ok(contents)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn top_level_files_and_lfs_pointers_are_found() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut tar = tar::Builder::new(file.reopen().unwrap());
        let pointer = [LFS_POINTER, b"oid sha256:4d7a\nsize 12345\n"].concat();
        for (name, content) in [
            ("./Dockerfile", &b"FROM a"[..]),
            ("deep/Procfile", b"web: x"),
            ("logo.png", &pointer),
            ("deep/film.mp4", &pointer),
            ("notes", &LFS_POINTER[..20]),
        ] {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            tar.append_data(&mut header, name, content).unwrap();
        }
        tar.into_inner().unwrap();
        let found = SourceScan::of(file.path()).await.unwrap();
        assert_eq!((found.dockerfile.as_deref(), found.for_buildpacks), (Some("FROM a"), false));
        assert!(
            found.warning().unwrap().starts_with(" !     Git LFS has the content of 2 of the files, such as logo.png,")
        );
        assert_eq!(SourceScan::default().warning(), None);
    }
}
