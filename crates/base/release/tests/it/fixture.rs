//! A repository in two states, and a client of it.

use std::path::PathBuf;
use std::process::Command;

use flynn_release::{Repository, Source, Trust};
use flynn_types::error::with_causes;

pub(crate) struct Fixture {
    dir: tempfile::TempDir,
}

/// The content of the target `program`.
pub(crate) fn program() -> Vec<u8> {
    (0..=255).cycle().take(1 << 20).collect()
}

impl Fixture {
    /// `case` is one of `repositories.py`.
    pub(crate) fn new(case: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut python = Command::new("python3");
        python
            .args(["-c", include_str!("repositories.py"), case])
            .env("PYTHONPATH", flynn_test_support::install::tuf());
        let output = python.current_dir(&dir).output().unwrap();
        assert!(output.status.success(), "{case}: {}", String::from_utf8_lossy(&output.stderr));
        Self { dir }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn source(&self, state: &str) -> Source {
        Source::directory(&self.path(state))
    }

    pub(crate) fn trust(&self) -> Trust {
        Trust { database: self.path("tuf.db"), root_file: Some(self.path("root.json")) }
    }

    /// Downloads the target `program` to the file of that name.
    pub(crate) async fn download(&self, source: Source, mirrors: &[Source]) -> Result<(), String> {
        let download = async {
            let repository = Repository::open(source, &self.trust()).await?;
            repository
                .source()
                .download(&repository.target("program")?, &self.path("program"), mirrors, &mut |_| {})
                .await
        };
        download.await.map_err(|err| with_causes(&err))?;
        assert!(std::fs::read(self.path("program")).unwrap() == program());
        Ok(())
    }
}
