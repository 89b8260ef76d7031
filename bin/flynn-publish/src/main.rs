//! `flynn-publish`: makes signing keys, and signs releases into a TUF repository. `script/release` calls it.

#![forbid(unsafe_code)]

mod bundle;
mod installer;
mod keys;
mod release;
mod repository;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Args, Parser, Subcommand};
use flynn_release::{Stamp, Version};

use keys::Keys;
use repository::Repository;

#[derive(Parser)]
#[command(about = "Signs releases of Flynn")]
struct Cli {
    /// Directory of the signing keys
    #[arg(long, value_name = "DIR")]
    keys: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Make keys. If there are some, replace them; this needs two of the offline keys
    NewKeys,
    /// Write the version, the address and the root keys into programs
    Stamp {
        #[command(flatten)]
        release: ReleaseOptions,
        /// Leave out the address and the keys, for a program that downloads nothing
        #[arg(long)]
        version_only: bool,
        /// Catalogue of components that replaces the standard one
        #[arg(long, value_name = "FILE")]
        catalogue: Option<PathBuf>,
        programs: Vec<PathBuf>,
    },
    /// Add a release to the repository, and bundle it
    Add {
        #[command(flatten)]
        release: ReleaseOptions,
        #[command(flatten)]
        repository: RepositoryOptions,
        /// Channel that gets the release
        #[arg(long, default_value = "stable", value_parser = CHANNELS)]
        channel: String,
        /// Directory of the programs, under their names in the release
        #[arg(long, value_name = "DIR")]
        programs: PathBuf,
        /// Directory of the images' artifacts
        #[arg(long, value_name = "DIR")]
        images: PathBuf,
        /// Directory for the bundle, the installer, the clients and their checksums
        #[arg(long, value_name = "DIR")]
        output: PathBuf,
    },
    /// Point a channel to a release of the repository
    SetChannel {
        #[command(flatten)]
        repository: RepositoryOptions,
        #[arg(value_parser = CHANNELS)]
        channel: String,
        version: Version,
    },
    /// Sign the repository again, before it expires or after new keys
    Refresh(RepositoryOptions),
    /// Sign the repository again, and write a new bundle of a release that it has
    Bundle {
        #[command(flatten)]
        repository: RepositoryOptions,
        /// Directory for the bundle, the installer, the clients and their checksums
        #[arg(long, value_name = "DIR")]
        output: PathBuf,
        version: Version,
    },
}

const CHANNELS: [&str; 2] = ["stable", "nightly"];

#[derive(Args)]
struct ReleaseOptions {
    /// vYYYYMMDD.N
    #[arg(long)]
    version: Version,
    /// Address at which the repository is published
    #[arg(long)]
    url: Option<String>,
}

#[derive(Args)]
struct RepositoryOptions {
    /// Directory of the repository
    #[arg(long, value_name = "DIR")]
    repository: PathBuf,
    /// Days after which clients refuse the repository and its bundle
    #[arg(long, value_name = "DAYS", default_value_t = 365, value_parser = clap::value_parser!(u16).range(1..))]
    expires: u16,
}

fn main() -> anyhow::Result<()> {
    let cli = Cli::parse();
    let keys = Keys::in_dir(&cli.keys);
    match cli.command {
        Command::NewKeys => keys.replace(),
        Command::Stamp { release, version_only, catalogue, programs } => {
            let (url, root) = if version_only { Default::default() } else { (release.url, keys.newest_root()?.text) };
            let catalogue = catalogue.as_deref().map(read_catalogue).transpose()?;
            let stamp = Stamp { version: release.version, url, root, catalogue };
            programs.iter().try_for_each(|path| {
                let mut program = fs::read(path).with_context(|| format!("read {}", path.display()))?;
                stamp.write(&mut program).with_context(|| format!("stamp {}", path.display()))?;
                fs::write(path, program).with_context(|| format!("write {}", path.display()))
            })
        }
        Command::Add {
            release: ReleaseOptions { version, url },
            repository: options,
            channel,
            programs,
            images,
            output,
        } => {
            let mut repository = Repository::open(&options.repository)?;
            let manifest = release::add(&mut repository, version, &programs, &images)?;
            let installer = installer::render(&repository, version, url.as_deref())?;
            repository.add_content(&installer::target(version), installer.as_bytes())?;
            repository.set_channel(&channel, version)?;
            let metadata = repository.sign(&keys, options.expires)?;
            installer::publish(&repository, &channel, version)?;
            bundle::write(&repository, &manifest, &metadata, &output)
        }
        Command::SetChannel { repository: options, channel, version } => {
            let mut repository = Repository::open(&options.repository)?;
            repository.set_channel(&channel, version)?;
            repository.sign(&keys, options.expires)?;
            installer::publish(&repository, &channel, version)
        }
        Command::Bundle { repository: options, output, version } => {
            let mut repository = Repository::open(&options.repository)?;
            let manifest = repository.manifest(version)?;
            let metadata = repository.sign(&keys, options.expires)?;
            bundle::write(&repository, &manifest, &metadata, &output)
        }
        Command::Refresh(options) => Repository::open(&options.repository)?.sign(&keys, options.expires).map(drop),
    }
}

/// Returns the text of a valid catalogue.
fn read_catalogue(path: &std::path::Path) -> anyhow::Result<String> {
    let bytes = fs::read(path).with_context(|| format!("read {}", path.display()))?;
    let text = flynn_text::decode(&bytes).with_context(|| format!("read {}", path.display()))?;
    text.parse::<flynn_catalogue::Catalogue>().with_context(|| format!("{} is no valid catalogue", path.display()))?;
    Ok(text)
}

/// Copies a file atomically.
fn copy(from: &std::path::Path, to: &std::path::Path, mode: u32) -> anyhow::Result<()> {
    let copied = flynn_durable::AtomicFile::new(to).write_with(|file| {
        std::io::copy(&mut fs::File::open(from)?, file)?;
        file.set_permissions(fs::Permissions::from_mode(mode))
    });
    copied.with_context(|| format!("copy {} to {}", from.display(), to.display()))
}
