//! `flynn-host fix`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use clap::Args;
use flynn_discoverd_client::Client as Discoverd;
use flynn_repair::Fix as Options;

use super::Outcome;
use super::cluster::{connect, warn};

/// Restart the components of the platform that are down, and restore the ones that were stopped or deleted
#[derive(Args)]
pub(super) struct Fix {
    /// Hosts that must be online
    #[arg(short = 'n', long, value_name = "MIN")]
    min_hosts: Option<String>,
    /// Comma separated addresses of hosts from which to discover the others [default: DISCOVERD, else this host]
    #[arg(long, value_name = "IPLIST", value_delimiter = ',')]
    peer_ips: Vec<String>,
    /// Directory of the image artifacts, for components that were deleted
    #[arg(long, value_name = "DIR", default_value = super::bootstrap::IMAGES)]
    images: PathBuf,
    /// Only print what would be started
    #[arg(long)]
    dry_run: bool,
}

impl Fix {
    pub(super) async fn run(self) -> Outcome {
        let min_hosts = self.min_hosts.as_deref().and_then(|text| text.parse().ok()).filter(|number| *number > 0);
        let Some(min_hosts) = min_hosts else { bail!("invalid or missing --min-hosts value") };
        let mut cluster = connect()?;
        let peers: Vec<_> = self.peer_ips.iter().map(|ip| ip.trim()).filter(|ip| !ip.is_empty()).collect();
        if !peers.is_empty() {
            let servers: Vec<_> = peers.iter().map(|ip| format!("http://{ip}:1111")).collect();
            cluster.discoverd = Discoverd::from_list(&servers.join(",")).context("invalid --peer-ips value")?;
        }

        let options = Options { min_hosts, dry_run: self.dry_run, images: Some(self.images) };
        flynn_repair::fix(&cluster, &options, warn).await?;
        if !self.dry_run {
            warn("cluster fix complete");
        }
        Ok(ExitCode::SUCCESS)
    }
}
