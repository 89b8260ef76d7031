//! The source code that is to be deployed, pushed or fetched.

use std::path::{Path, PathBuf};

use flynn_types::controller::release_meta;

use crate::config::Config;
use crate::deploy::release::{self, Changes};
use crate::git::archive::{self, GitLocation, Origin, SourceError};

/// What is to be deployed.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// Id or name.
    pub app: String,
    /// What names this state of the code.
    pub revision: String,
    pub changes: Changes,
    /// An uncompressed tar.
    pub source: PathBuf,
}

impl Delivery {
    /// Code that came by git, as a file in `folder`.
    pub(crate) async fn of_commit(
        config: &Config,
        app_id: &str,
        commit: &str,
        place: &GitLocation<'_>,
        folder: &Path,
    ) -> Result<Self, SourceError> {
        let source = folder.join("source.tar");
        archive::write(place, commit, &source, config.ssh()).await?;
        let changes = Changes::of_code(&[(release_meta::COMMIT, commit)]);
        Ok(Self { app: app_id.to_owned(), revision: commit.to_owned(), changes, source })
    }

    /// Code that is fetched from somewhere else, as a file in `folder`. `job` is who does that.
    pub async fn of_origin(
        config: &Config,
        app: &str,
        origin: &Origin,
        job: &str,
        folder: &Path,
    ) -> Result<Self, SourceError> {
        let (source, clone) = (folder.join("source.tar"), folder.join("clone"));
        std::fs::create_dir(&clone)?;
        let commit = archive::fetch(origin, &clone, config.ssh()).await?;
        archive::write(&GitLocation::below(&clone), &commit, &source, config.ssh()).await?;
        let Origin { url, branch, revision } = origin;
        let changes = Changes::of_code(&[
            (release::CLONE_URL, url),
            (release::BRANCH, branch),
            (release::REVISION, revision),
            (release::JOB, job),
        ]);
        Ok(Self { app: app.to_owned(), revision: revision.clone(), changes, source })
    }
}
