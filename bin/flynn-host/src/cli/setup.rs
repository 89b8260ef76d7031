//! `version` and `init`: commands that need no cluster.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::Args;
use flynn_durable::AtomicFile;
use flynn_membership::{InvalidToken, JoinToken};
use flynn_release::Stamp;

use super::{Outcome, print};
use crate::daemon::{CONFIG_FILE, ConfigFile, public_flags, read_config, removal_marker};

#[derive(Args)]
pub(super) struct Version {
    /// Without the commit
    #[arg(long)]
    release: bool,
}

impl Version {
    pub(super) fn run(&self) -> Outcome {
        let version = Stamp::own_version();
        let release = version.split_once('-').map_or(version, |(release, _commit)| release);
        print(&format!("{}\n", if self.release { release } else { version }));
        Ok(ExitCode::SUCCESS)
    }
}

#[derive(Args)]
pub(super) struct Init {
    /// Comma separated addresses of other hosts of the cluster
    #[arg(long, value_name = "IPLIST")]
    peer_ips: Option<String>,
    /// Token of `flynn-host join-token`, for a host that may not join by its address
    #[arg(long, value_name = "TOKEN", value_parser = check_token)]
    join_token: Option<String>,
    /// Address published in service discovery
    #[arg(long, value_name = "IP")]
    external_ip: Option<String>,
    /// Network of all hosts' containers; only the first host's counts [default: 10.213.0.0/16, if unused]
    #[arg(long, value_name = "CIDR")]
    network: Option<flynn_network::Ipv4Net>,
    /// Configuration file to write
    #[arg(long, value_name = "NAME", default_value = CONFIG_FILE)]
    file: PathBuf,
}

fn check_token(text: &str) -> Result<String, InvalidToken> {
    text.parse::<JoinToken>().map(|_| text.trim().to_owned())
}

/// Removes an option with its value, in both spellings: `--name value` and `--name=value`.
fn remove_option(args: &mut Vec<String>, name: &str) {
    args.retain(|arg| !arg.starts_with(&format!("{name}=")));
    while let Some(index) = args.iter().position(|arg| arg == name) {
        args.drain(index..args.len().min(index + 2));
    }
}

impl Init {
    pub(super) fn run(&self) -> Outcome {
        let mut config = if self.file.exists() { read_config(Some(&self.file))? } else { ConfigFile::default() };
        // Peers and a token lead to one cluster. They must not be carried over to the next.
        let was_removed = removal_marker(&self.file).exists();
        if was_removed || self.peer_ips.is_some() {
            remove_option(&mut config.args, "--peer-ips");
            remove_option(&mut config.args, "--join-token");
        }

        let network = self.network.map(String::from);
        for (flag, value) in [
            ("--external-ip", &self.external_ip),
            ("--peer-ips", &self.peer_ips),
            ("--join-token", &self.join_token),
            ("--network", &network),
        ] {
            if let Some(value) = value {
                remove_option(&mut config.args, flag);
                config.args.extend([flag.to_owned(), value.clone()]);
            }
        }
        let mut text = Vec::new();
        let formatter = serde_json::ser::PrettyFormatter::with_indent(b"\t");
        serde::Serialize::serialize(&config, &mut serde_json::Serializer::with_formatter(&mut text, formatter))?;
        text.push(b'\n');
        if let Some(directory) = self.file.parent() {
            std::fs::create_dir_all(directory).with_context(|| format!("create directory {}", directory.display()))?;
        }
        let file = AtomicFile::new(&self.file);
        let may_have_secrets = !config.env.is_empty() || public_flags(&config.args) != config.args;
        let file = if may_have_secrets { file.private() } else { file };
        file.write(text).with_context(|| format!("write {}", self.file.display()))?;
        if std::fs::remove_file(removal_marker(&self.file)).is_ok() {
            print("This host may join a cluster again. systemd restarts its daemon; otherwise, start it yourself.\n");
        }
        Ok(ExitCode::SUCCESS)
    }
}
