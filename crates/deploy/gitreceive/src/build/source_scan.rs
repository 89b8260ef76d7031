//! Scans the source for a Dockerfile, buildpack files, and content that git did not push.

use std::io;
use std::path::{Path, PathBuf};

use flynn_tasks::blocking;

use crate::app_settings::{self, BuildSettings};
use crate::build::source_tar::{SourceTar, normalize};

pub(crate) const DOCKERFILE: &str = "Dockerfile";
const DOCKERIGNORE: &str = ".dockerignore";
const PROCFILE: &str = "Procfile";
/// These files select buildpacks.
const BUILDPACK_FILES: [&str; 2] = [PROCFILE, ".buildpacks"];
/// The prefix and maximum size of Git LFS pointers (<https://github.com/git-lfs/git-lfs/blob/main/docs/spec.md>).
const LFS_POINTER: &[u8] = b"version https://git-lfs.github.com/spec/v1\n";
const MAX_LFS_POINTER_SIZE: u64 = 1023;
/// Limits the warnings about embedded repositories.
const SHOWN_REPOSITORIES: usize = 5;

/// The result of the scan.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct SourceScan {
    /// An error fails only a build that uses the Dockerfile.
    pub(crate) dockerfile: Option<Result<DockerSource, String>>,
    /// Whether the app's settings name the Dockerfile.
    pub(crate) is_dockerfile_named: bool,
    pub(crate) for_buildpacks: bool,
    pub(crate) has_procfile: bool,
    pub(crate) app_json: Option<Result<String, String>>,
    pub(crate) warnings: Vec<String>,
}

/// The texts of a Dockerfile and of its ignore file.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct DockerSource {
    pub(crate) text: String,
    pub(crate) ignored: String,
}

/// Why the source cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum ScanError {
    #[error("read the code")]
    Read(#[from] io::Error),
    #[error("the app's setting {key} names {}, which is not in the code: see `flynn meta`", path.display())]
    NotFound { key: &'static str, path: PathBuf },
}

impl SourceScan {
    /// Scans the part of a tar that the settings select.
    pub(crate) async fn of(source: &Path, settings: &BuildSettings, is_from_git: bool) -> Result<Self, ScanError> {
        let source = source.to_owned();
        let settings = settings.clone();
        blocking(move || Self::read(&SourceTar::open(&source)?, &settings, is_from_git)).await?
    }

    fn read(tar: &SourceTar, settings: &BuildSettings, is_from_git: bool) -> Result<Self, ScanError> {
        let folder = &settings.folder;
        if !folder.as_os_str().is_empty() && !tar.has_files_in(folder) {
            return Err(ScanError::NotFound { key: app_settings::FOLDER, path: folder.clone() });
        }
        let dockerfile = match &settings.dockerfile {
            Some(name) => {
                let found =
                    [normalize(&folder.join(name)), normalize(name)].into_iter().find(|path| tar.contains(path));
                Some(found.ok_or_else(|| ScanError::NotFound { key: app_settings::DOCKERFILE, path: name.clone() })?)
            }
            None => Some(folder.join(DOCKERFILE)).filter(|path| tar.contains(path)),
        };
        let mut warnings = Vec::from_iter(lfs_warning(tar, folder)?);
        if is_from_git {
            warnings.extend(embedded_repository_warnings(tar, folder));
        }
        Ok(Self {
            dockerfile: dockerfile.map(|path| DockerSource::read(tar, &path, folder)),
            is_dockerfile_named: settings.dockerfile.is_some(),
            for_buildpacks: BUILDPACK_FILES.iter().any(|name| tar.contains(&folder.join(name))),
            has_procfile: tar.contains(&folder.join(PROCFILE)),
            app_json: Some(folder.join("app.json")).filter(|path| tar.contains(path)).map(|path| tar.text(&path)),
            warnings,
        })
    }
}

impl DockerSource {
    /// The Dockerfile's own ignore file takes precedence over the folder's.
    fn read(tar: &SourceTar, dockerfile: &Path, folder: &Path) -> Result<Self, String> {
        let mut own = dockerfile.as_os_str().to_owned();
        own.push(DOCKERIGNORE);
        let ignore_file = [own.into(), folder.join(DOCKERIGNORE)].into_iter().find(|path| tar.contains(path));
        let ignored = ignore_file.map(|path| tar.text(&path)).transpose()?.unwrap_or_default();
        Ok(Self { text: tar.text(dockerfile)?, ignored })
    }
}

fn lfs_warning(tar: &SourceTar, folder: &Path) -> io::Result<Option<String>> {
    let mut pointers = tar.files_starting_with(LFS_POINTER, MAX_LFS_POINTER_SIZE)?;
    pointers.retain(|path| path.starts_with(folder));
    Ok(pointers.first().map(|first| {
        format!(
            " !     Git LFS has the content of {} of the files, such as {}, elsewhere: it was not pushed.\n \
             !     Put it into git itself (`git lfs migrate export --include=\"*\"`), or fetch it in the build.",
            pointers.len(),
            first.display()
        )
    }))
}

/// Git tracks no empty directories. It exports one where a commit refers to a repository that is not a submodule.
fn embedded_repository_warnings(tar: &SourceTar, folder: &Path) -> Vec<String> {
    let repositories = tar.empty_directories().filter(|path| path.starts_with(folder)).take(SHOWN_REPOSITORIES);
    let warning = |path: &Path| {
        format!(
            " !     {} is a repository of its own: its files were not pushed. Add it with `git submodule add`.",
            path.display()
        )
    };
    repositories.map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Scans the files that a shell script creates.
    async fn scan(script: &str, folder: &str, dockerfile: Option<&str>) -> Result<SourceScan, ScanError> {
        let dir = tempfile::tempdir().unwrap();
        let script = format!("mkdir code; cd code; {script}; tar -cf ../code.tar .");
        let status = std::process::Command::new("sh").args(["-ec", &script]).current_dir(&dir).status().unwrap();
        assert!(status.success());
        let settings = BuildSettings { folder: folder.into(), dockerfile: dockerfile.map(PathBuf::from) };
        SourceScan::of(&dir.path().join("code.tar"), &settings, true).await
    }

    fn docker_source(text: &str, ignored: &str) -> Option<Result<DockerSource, String>> {
        Some(Ok(DockerSource { text: text.into(), ignored: ignored.into() }))
    }

    #[tokio::test]
    async fn pushing_lfs_pointers_or_an_embedded_repository_warns() {
        let script = "mkdir deep theme; echo 'FROM a' >Dockerfile; touch deep/Procfile theme.css; echo version >notes
            echo version https://git-lfs.github.com/spec/v1 | tee a.png >deep/film.mp4";
        let found = scan(script, "", None).await.unwrap();
        assert_eq!((found.dockerfile, found.for_buildpacks), (docker_source("FROM a\n", ""), false));
        let [lfs, repository] = &found.warnings[..] else { panic!("{:?}", found.warnings) };
        assert!(lfs.contains("Git LFS has the content of 2 of the files, such as a.png,"), "{lfs}");
        assert!(repository.contains("theme is a repository of its own"), "{repository}");
    }

    #[tokio::test]
    async fn an_ignore_file_is_understood_or_fails_the_build() {
        let with = async |script: &str| {
            let utf16 = "utf16() { printf '%s\\r\\n' \"$1\" | iconv -t UTF-16; }; utf16 'FROM a' >Dockerfile";
            scan(&format!("{utf16}; {script}"), "", None).await.unwrap().dockerfile
        };
        for script in [
            "utf16 secret >.dockerignore",
            "echo secret >.gitignore; ln -s .gitignore .dockerignore",
            "echo secret >Dockerfile.dockerignore; echo other >.dockerignore",
        ] {
            assert_eq!(with(script).await, docker_source("FROM a\n", "secret\n"), "{script}");
        }
        for script in ["echo secret | iconv -t UTF-32 >.dockerignore", "ln -s missing .dockerignore"] {
            assert!(with(script).await.unwrap().unwrap_err().starts_with("cannot read .dockerignore: "), "{script}");
        }
    }

    #[tokio::test]
    async fn settings_select_the_folder_and_the_dockerfile() {
        let script = "mkdir api; touch Procfile; for file in Dockerfile api/Dockerfile api/prod api/.dockerignore; do
            echo $file >$file; done";
        for (dockerfile, text) in
            [(None, "api/Dockerfile\n"), (Some("prod"), "api/prod\n"), (Some("api/prod"), "api/prod\n")]
        {
            let found = scan(script, "api", dockerfile).await.unwrap();
            assert_eq!((found.dockerfile, found.for_buildpacks), (docker_source(text, "api/.dockerignore\n"), false));
        }
        for (folder, dockerfile, message) in [("ap", None, "build.folder names ap,"), ("", Some("prod"), "names prod,")]
        {
            let err = scan(script, folder, dockerfile).await.unwrap_err().to_string();
            assert!(err.contains(message), "{err}");
        }
    }
}
