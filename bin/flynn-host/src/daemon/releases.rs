//! Connects the store of releases to this daemon.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use async_trait::async_trait;
use flynn_host::Replacer;
use flynn_types::host::Command;
use flynn_update::Store;

use super::options::Options;

/// Programs are installed beside the init program of containers.
pub(crate) fn store(options: &Options) -> anyhow::Result<Store> {
    Ok(Store {
        dir: std::path::absolute(options.state_dir().join("releases")).context("find the state directory")?,
        config_dir: PathBuf::from("/etc/flynn"),
        bin_dir: options.flynn_init.parent().unwrap_or(Path::new("/usr/local/bin")).to_owned(),
    })
}

pub(super) struct ThisDaemon(pub(super) Arc<dyn Replacer>);

#[async_trait]
impl flynn_update::api::Daemon for ThisDaemon {
    async fn replace(&self, program: PathBuf) -> Result<(), String> {
        // The successor reads the configuration file itself. `--force` would make it stop all jobs.
        let args = std::env::args().skip(1).filter(|argument| argument != "--force").collect();
        self.0.replace(Command { path: program.display().to_string(), args, ..Command::default() }).await.map(drop)
    }
}
