//! `flynn-host download`, and the choice of a release, which `update` shares.

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use flynn_release::{InvalidVersion, Repository, Source, Trust, Version};
use flynn_update::{Progress, Store};

use super::cluster::connect;
use super::{Outcome, print};
use crate::daemon;

/// How long to look for other hosts. A new host has none, and a daemon without a quorum may not respond.
const MIRRORS_TIMEOUT: Duration = Duration::from_secs(6);

/// Download a release, verify it, and install its programs and images. A running daemon keeps its version until it restarts
#[derive(Args)]
pub(super) struct Download {
    #[command(flatten)]
    release: ReleaseOptions,
    /// Directory for the programs [default: /usr/local/bin]
    #[arg(short, long, value_name = "DIR")]
    bin_dir: Option<PathBuf>,
}

#[derive(Args)]
pub(super) struct ReleaseOptions {
    /// Version, or `latest` [default: the pinned one, else the bundle's, else the channel's]
    #[arg(long, value_parser = parse_request)]
    pub(super) version: Option<Request>,
    /// URL or directory of the TUF repository [default: /etc/flynn/repository.txt, else the release's own]
    #[arg(short, long, value_name = "URL", conflicts_with = "tarball")]
    repository: Option<String>,
    /// Bundle to use instead of a repository
    #[arg(long, value_name = "FILE")]
    tarball: Option<PathBuf>,
    /// File that remembers the verified metadata [default: /etc/flynn/tuf.db]
    #[arg(short, long, value_name = "FILE")]
    tuf_db: Option<PathBuf>,
    /// A repository's root.json, to trust instead of the keys in this program
    #[arg(long, value_name = "FILE")]
    root_keys_file: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    Latest,
    Exactly(Version),
}

fn parse_request(text: &str) -> Result<Request, InvalidVersion> {
    if text == "latest" { Ok(Request::Latest) } else { text.parse().map(Request::Exactly) }
}

impl Download {
    pub(super) async fn run(self) -> Outcome {
        let mut store = daemon::store(&daemon::configured_options()?)?;
        store.bin_dir = self.bin_dir.unwrap_or(store.bin_dir);
        let (repository, version) = self.release.resolve(&store).await?;
        download(&store, &repository, version).await?;
        store.install(version).await?;
        match self.release.version {
            Some(Request::Exactly(version)) => store.set_pin(Some(version))?,
            Some(Request::Latest) => store.set_pin(None)?,
            None => {}
        }
        print(&format!("download complete: {version} is installed, and runs when flynn-host starts\n"));
        if store.pinned()?.is_some() {
            print(&format!("This host is pinned to {version}; --version latest ends that.\n"));
        }
        Ok(ExitCode::SUCCESS)
    }
}

impl ReleaseOptions {
    /// Verifies the repository and chooses the version.
    pub(super) async fn resolve(&self, store: &Store) -> anyhow::Result<(Repository, Version)> {
        let (source, bundled) = match &self.tarball {
            Some(path) => Source::bundle(path).await.map(|(source, version)| (source, Some(version)))?,
            None => (Source::parse(&self.repository(store)?), None),
        };
        let database = self.tuf_db.clone().unwrap_or(store.trust().database);
        let repository = Repository::open(source, &Trust { database, root_file: self.root_keys_file.clone() }).await?;
        // The variable selects a version without pinning it.
        let of_variable = std::env::var("FLYNN_VERSION").ok().filter(|text| !text.is_empty()).map(|text| text.parse());
        let requested = match (self.version, of_variable.transpose()?, store.pinned()?) {
            (Some(Request::Latest), ..) => None,
            (Some(Request::Exactly(version)), ..) | (None, Some(version), _) => Some(version),
            (None, None, Some(pinned)) if bundled.is_some_and(|bundled| bundled != pinned) => {
                bail!("this host is pinned to {pinned}, and the bundle has another version: name that with --version")
            }
            (None, None, pinned) => pinned,
        };
        let version = match requested.or(bundled) {
            Some(version) => version,
            None => repository.channel(&store.channel()?).await?,
        };
        Ok((repository, version))
    }

    fn repository(&self, store: &Store) -> anyhow::Result<String> {
        let location = self.repository.clone().or(store.repository()?);
        location.context("this program knows no repository: name one with --repository, or a bundle with --tarball")
    }
}

/// Downloads a release, from other hosts where they have its files.
pub(super) async fn download(store: &Store, repository: &Repository, version: Version) -> anyhow::Result<()> {
    let mut cluster = connect()?;
    cluster.discoverd = cluster.discoverd.with_retry_timeout(Duration::ZERO);
    let mirrors = tokio::time::timeout(MIRRORS_TIMEOUT, cluster.mirrors(None)).await.unwrap_or_default();
    let is_terminal = std::io::stdout().is_terminal();
    let (steps, line_end) = if is_terminal { (100, "\r") } else { (5, "\n") };
    let mut shown = None;
    let mut show = |Progress { done, total }| {
        let step = Some(done * steps / total.max(1));
        if shown < step {
            shown = step;
            print(&format!("downloading {version}: {} of {} MB{line_end}", done >> 20, total >> 20));
            let _ = std::io::Write::flush(&mut std::io::stdout()); // progress is optional
        }
    };
    let downloaded = store.download(repository, version, &mirrors, &mut show).await;
    if is_terminal && shown.is_some() {
        print("\n");
    }
    Ok(downloaded?)
}
