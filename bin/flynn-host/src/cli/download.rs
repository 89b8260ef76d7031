//! `flynn-host download`, and the choice of a release, which `update` shares.

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use flynn_cluster_client::Cluster;
use flynn_release::manifest::{bundle_name, full_bundle_name};
use flynn_release::{InvalidVersion, ReleaseError, Repository, Source, Trust, Version};
use flynn_types::error::with_causes;
use flynn_update::{Progress, Selection, Store, Usage};

use super::cluster::connect;
use super::{Outcome, print};
use crate::daemon;

/// How long to look for other hosts. A new host has none, and a daemon without a quorum may not respond.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(6);

/// Download a release, verify it, and install its programs and images. A running daemon keeps its version until it restarts
#[derive(Args)]
pub(super) struct Download {
    #[command(flatten)]
    release: ReleaseOptions,
    /// Directory for the programs [default: /usr/local/bin]
    #[arg(short, long, value_name = "DIR")]
    bin_dir: Option<PathBuf>,
    /// Install nothing, but add the languages and engines that the installed release would download on first use
    #[arg(long, conflicts_with_all = ["version", "bin_dir", "tuf_db", "root_keys_file"])]
    layers: bool,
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
        if self.layers {
            return self.add_layers(&store).await;
        }

        store.bin_dir = self.bin_dir.unwrap_or(store.bin_dir);
        let (repository, version) = self.release.resolve(&store).await?;
        download(&store, &repository, version, read_usage_if_running().await?).await?;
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

    async fn add_layers(&self, store: &Store) -> Outcome {
        let version = store.releases()?.installed.context("no release is installed on this host")?;
        let source = match &self.release.tarball {
            Some(path) => match Source::bundle(path).await? {
                (source, bundled) if bundled == version => source,
                (_, bundled) => {
                    bail!("this host has {version}, and the bundle is of {bundled}: use {}", bundle_name(version))
                }
            },
            None => Source::parse(&self.release.repository(store)?),
        };

        let mut display = ProgressDisplay::new(version);
        let added = store.add_all_layers(version, &source, &mut |progress| display.show(progress)).await;
        drop(display);
        let lacking = match added {
            Err(err @ ReleaseError::Read { .. }) if self.release.tarball.is_none() => {
                bail!("{}. Without the repository, add --tarball {}", with_causes(&err), bundle_name(version))
            }
            added => added?,
        };

        print("download complete: the other hosts copy the new layers within a minute\n");
        if lacking > 0 {
            print(&format!("PostgreSQL 15 and the stack heroku-24 are only in {}.\n", full_bundle_name(version)));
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

/// Returns a client that gives up at once if no daemon runs.
fn impatient_cluster() -> anyhow::Result<Cluster> {
    let mut cluster = connect()?;
    cluster.discoverd = cluster.discoverd.with_retry_timeout(Duration::ZERO);
    Ok(cluster)
}

pub(super) async fn read_usage(cluster: &Cluster) -> anyhow::Result<Usage> {
    Usage::read(&cluster.controller().await?).await.context("ask which languages and engines the cluster uses")
}

/// A new host has no cluster yet, and a download also repairs a host whose cluster is down.
async fn read_usage_if_running() -> anyhow::Result<Usage> {
    let cluster = impatient_cluster()?;
    let probe = async { anyhow::Ok(cluster.controller().await?.app("controller").await?) };
    match tokio::time::timeout(CLUSTER_TIMEOUT, probe).await {
        Ok(Ok(_)) => read_usage(&cluster).await,
        _ => Ok(Usage::default()),
    }
}

/// Downloads a release, from other hosts where they have its files.
pub(super) async fn download(
    store: &Store,
    repository: &Repository,
    version: Version,
    usage: Usage,
) -> anyhow::Result<()> {
    let mirrors = tokio::time::timeout(CLUSTER_TIMEOUT, impatient_cluster()?.mirrors(None)).await.unwrap_or_default();
    let mut display = ProgressDisplay::new(version);
    let mut show = |progress| display.show(progress);
    Ok(store.download(repository, version, &Selection::InUse(usage), &mirrors, &mut show).await?)
}

/// Prints one changing line on a terminal, and a few lines elsewhere.
struct ProgressDisplay {
    version: Version,
    is_terminal: bool,
    shown_step: Option<u64>,
}

impl ProgressDisplay {
    fn new(version: Version) -> Self {
        Self { version, is_terminal: std::io::stdout().is_terminal(), shown_step: None }
    }

    fn show(&mut self, Progress { done, total }: Progress) {
        let (steps, line_end) = if self.is_terminal { (100, "\r") } else { (5, "\n") };
        let step = Some(done * steps / total.max(1));
        if self.shown_step < step {
            self.shown_step = step;
            print(&format!("downloading {}: {} of {} MB{line_end}", self.version, done >> 20, total >> 20));
            let _ = std::io::Write::flush(&mut std::io::stdout()); // progress is optional
        }
    }
}

impl Drop for ProgressDisplay {
    fn drop(&mut self) {
        if self.is_terminal && self.shown_step.is_some() {
            print("\n");
        }
    }
}
