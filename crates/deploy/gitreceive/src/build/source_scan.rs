//! What is in code that is about to be built.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use crate::blocking::blocking;

pub(crate) const DOCKERFILE: &str = "Dockerfile";
/// Whoever has these files wants buildpacks.
const OF_BUILDPACKS: [&str; 2] = ["Procfile", ".buildpacks"];
/// How files begin whose contents are elsewhere, and how long they are at most
/// (<https://github.com/git-lfs/git-lfs/blob/main/docs/spec.md>).
const POINTER: &[u8] = b"version https://git-lfs.github.com/spec/v1\n";
const LONGEST_POINTER: u64 = 1023;

/// What decides how code is built, and what may be missing.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Contents {
    /// The text of the one in the top folder.
    pub(crate) dockerfile: Option<String>,
    pub(crate) for_buildpacks: bool,
    /// A file that only says where its content is, and how many there are.
    pub(crate) pointers: Option<(String, usize)>,
}

impl Contents {
    /// Looks through a tar.
    pub(crate) async fn of(source: &Path) -> io::Result<Self> {
        let source = source.to_owned();
        blocking(move || read(&source)).await?
    }

    /// What whoever deploys this should know.
    pub(crate) fn warning(&self) -> Option<String> {
        let (name, count) = self.pointers.as_ref()?;
        Some(format!(
            " !     Git LFS has the content of {count} of the files, such as {name}, elsewhere: it was not pushed.\n \
             !     Put it into git itself (`git lfs migrate export --include=\"*\"`), or fetch it in the build."
        ))
    }
}

fn read(source: &Path) -> io::Result<Contents> {
    let mut contents = Contents::default();
    for entry in tar::Archive::new(File::open(source)?).entries_with_seek()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        let path = path.strip_prefix(".").unwrap_or(&path);
        contents.for_buildpacks |= OF_BUILDPACKS.iter().any(|name| path == Path::new(name));
        if path == Path::new(DOCKERFILE) {
            let mut text = Vec::new();
            entry.read_to_end(&mut text)?;
            contents.dockerfile = Some(String::from_utf8_lossy(&text).into_owned());
        } else if (POINTER.len() as u64..=LONGEST_POINTER).contains(&entry.size()) {
            let mut start = [0; POINTER.len()];
            entry.read_exact(&mut start)?;
            if start == POINTER {
                contents.pointers.get_or_insert_with(|| (path.display().to_string(), 0)).1 += 1;
            }
        }
    }
    Ok(contents)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_top_folder_and_pointers_are_found() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut tar = tar::Builder::new(file.reopen().unwrap());
        let pointer = [POINTER, b"oid sha256:4d7a\nsize 12345\n"].concat();
        for (name, content) in [
            ("./Dockerfile", &b"FROM a"[..]),
            ("deep/Procfile", b"web: x"),
            ("logo.png", &pointer),
            ("deep/film.mp4", &pointer),
            ("notes", &POINTER[..20]),
        ] {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            tar.append_data(&mut header, name, content).unwrap();
        }
        tar.into_inner().unwrap();
        let found = Contents::of(file.path()).await.unwrap();
        assert_eq!((found.dockerfile.as_deref(), found.for_buildpacks), (Some("FROM a"), false));
        assert!(
            found.warning().unwrap().starts_with(" !     Git LFS has the content of 2 of the files, such as logo.png,")
        );
        assert_eq!(Contents::default().warning(), None);
    }
}
