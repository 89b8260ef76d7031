//! `flynn-host bootstrap`.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail};
use chrono::{SubsecRound as _, Utc};
use clap::Args;
use flynn_bootstrap::{BucketSource, Format, Manifest, Options, Report, RestoreTime, STANDARD_MANIFEST};
use flynn_types::backup::{Destination, LATEST};

use super::cluster::connect;
use super::{Outcome, print};

const MANIFEST: &str = "/etc/flynn/bootstrap-manifest.json";
pub(super) const IMAGES: &str = "/etc/flynn/images";
const STATE: &str = "/var/lib/flynn/bootstrap.json";
const API_PORT: u16 = 1113;

/// Make a cluster of running daemons; run it again to resume after an interruption
#[derive(Args)]
pub(super) struct Bootstrap {
    /// Hosts that must be online [default: as many as peers are given, else 1]
    #[arg(short = 'n', long, value_name = "MIN")]
    min_hosts: Option<String>,
    /// Seconds to wait for hosts
    #[arg(short, long, value_name = "SECS", default_value_t = 120)]
    timeout: u64,
    /// Print an object per line to standard output
    #[arg(long)]
    json: bool,
    /// Addresses of the hosts, separated by commas [default: this host]
    #[arg(long, value_name = "IPLIST", value_delimiter = ',')]
    peer_ips: Vec<String>,
    /// Run only these steps, separated by commas
    #[arg(long, value_delimiter = ',')]
    steps: Option<Vec<String>>,
    /// Seconds to wait for each job that is started directly
    #[arg(long, value_name = "SECS", default_value_t = 30)]
    job_timeout: u64,
    /// Directory of the image artifacts
    #[arg(long, value_name = "DIR", default_value = IMAGES)]
    images: PathBuf,
    /// File that records progress, including secrets
    #[arg(long, value_name = "FILE", default_value = STATE)]
    state: PathBuf,
    /// Restore the cluster from this file of `flynn cluster backup`, or from the URL of its backups' destination
    #[arg(long, value_name = "FILE")]
    from_backup: Option<PathBuf>,
    /// Go back to this time, such as 2030-06-30T14:05:00Z or '2 hours ago' [default: latest, the end of the archived logs]
    #[arg(long, value_name = "TIME", requires = "from_backup", value_parser = parse_time)]
    at: Option<RestoreTime>,
    /// Restore exactly this backup of the destination; with --at, take the cluster that has made this backup
    #[arg(long, value_name = "ID", requires = "from_backup")]
    backup_id: Option<String>,
    /// File with the key of the destination, or of a backup that was made with --recipient
    #[arg(long, value_name = "FILE", requires = "from_backup")]
    identity: Option<PathBuf>,
    /// Get certificates from Let's Encrypt for the platform and all apps; accepts its terms of service
    #[arg(long, value_name = "ADDRESS", conflicts_with = "from_backup", value_parser = parse_email)]
    email: Option<String>,
    /// Without CLUSTER_DOMAIN: the address at which people reach the cluster, such as the public one behind NAT [default: the first host's]
    #[arg(long, value_name = "IP")]
    address: Option<Ipv4Addr>,
    /// Without CLUSTER_DOMAIN: the DNS service that resolves the apps' names to that address [default: sslip.io]
    #[arg(long, value_name = "DOMAIN", value_parser = parse_service)]
    wildcard_dns: Option<String>,
    /// Print the generated secrets
    #[arg(long)]
    show_secrets: bool,
    /// Steps to take, - for standard input [default: /etc/flynn/bootstrap-manifest.json, else those of a whole cluster]
    manifest: Option<PathBuf>,
}

fn var(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

fn parse_time(text: &str) -> Result<RestoreTime, String> {
    if text == LATEST {
        return Ok(RestoreTime::Latest);
    }
    Ok(RestoreTime::At(flynn_types::time::parse_past(text, Utc::now())?.trunc_subsecs(0)))
}

fn parse_email(text: &str) -> Result<String, &'static str> {
    let has_parts = text.split_once('@').is_some_and(|(name, domain)| !name.is_empty() && domain.contains('.'));
    if has_parts && !text.contains([' ', ',']) { Ok(text.to_owned()) } else { Err("it must look like you@example.com") }
}

fn parse_service(text: &str) -> Result<String, String> {
    let domain = text.parse::<flynn_acme::Domain>().ok().filter(|domain| !domain.is_wildcard());
    domain.map(String::from).ok_or_else(|| "it must look like nip.io".to_owned())
}

impl Bootstrap {
    pub(super) async fn run(self) -> Outcome {
        let min_hosts = self.min_hosts()?;
        let manifest = Manifest::parse(&self.manifest()?, &self.images)?;
        let bucket = self.bucket()?;

        let peers: Vec<_> = self.peer_ips.iter().map(|ip| ip.trim()).filter(|ip| !ip.is_empty()).collect();
        let hosts = match peers.as_slice() {
            [] => vec![format!("http://127.0.0.1:{API_PORT}")],
            peers => peers.iter().map(|ip| format!("http://{ip}:{API_PORT}")).collect(),
        };
        let (format, out): (_, Box<dyn std::io::Write + Send>) = if self.json {
            (Format::Json, Box::new(std::io::stdout()))
        } else {
            (Format::Text, Box::new(std::io::stderr()))
        };
        let options = Options {
            hosts,
            host_key: var("FLYNN_HOST_AUTH_KEY").filter(|key| !key.is_empty()).map(Into::into),
            min_hosts,
            timeout: Duration::from_secs(self.timeout),
            job_timeout: Duration::from_secs(self.job_timeout),
            singleton: match var("SINGLETON").unwrap_or_default().as_str() {
                "" => min_hosts == 1,
                text => text == "true",
            },
            steps: self.steps,
            state: self.state,
            backup: self.from_backup.filter(|_| bucket.is_none()),
            identity: self.identity,
            bucket,
            show_secrets: self.show_secrets,
        };
        // The manifest reads these options as variables. Only --email accepts the terms, so the real variables are ignored.
        let var = move |name: &str| match name {
            "ACME_EMAIL" => self.email.clone(),
            "CLUSTER_ADDRESS" => self.address.map(|address| address.to_string()),
            "WILDCARD_DNS" => self.wildcard_dns.clone(),
            _ => var(name),
        };
        flynn_bootstrap::bootstrap(manifest, options, Report::new(format, out), var).await?;
        Ok(ExitCode::SUCCESS)
    }

    /// Returns `None` unless `--from-backup` is the URL of a destination.
    fn bucket(&self) -> anyhow::Result<Option<BucketSource>> {
        let Some(url) = self.from_backup.as_deref().and_then(Path::to_str).filter(|text| text.contains("://")) else {
            anyhow::ensure!(self.backup_id.is_none(), "--backup-id needs the URL of a destination instead of a file");
            anyhow::ensure!(self.at.is_none(), "--at needs the URL of a destination instead of a file");
            return Ok(None);
        };

        let key_file = self.identity.as_ref().context("name the file with the destination's key by --identity")?;
        let key = std::fs::read(key_file).with_context(|| format!("read {}", key_file.display()))?;
        let destination = Destination::from_vars(url, flynn_text::decode(&key)?.to_string().into(), var);
        Ok(Some(BucketSource { destination, backup_id: self.backup_id.clone(), time: self.at }))
    }

    fn min_hosts(&self) -> anyhow::Result<usize> {
        let peers = self.peer_ips.iter().filter(|ip| !ip.trim().is_empty()).count();
        let min_hosts = match &self.min_hosts {
            None => peers.max(1),
            Some(text) => text.parse().ok().filter(|number| *number > 0).context("invalid --min-hosts value")?,
        };
        Options::check_min_hosts(min_hosts)?;
        Ok(min_hosts)
    }

    fn manifest(&self) -> anyhow::Result<String> {
        match &self.manifest {
            Some(path) if path == Path::new("-") => Ok(std::io::read_to_string(std::io::stdin())?),
            Some(path) => std::fs::read_to_string(path).with_context(|| format!("read {}", path.display())),
            None => match std::fs::read_to_string(MANIFEST) {
                Ok(text) => Ok(text),
                Err(err) if err.kind() == std::io::ErrorKind::NotFound => Ok(STANDARD_MANIFEST.to_owned()),
                Err(err) => bail!("read {MANIFEST}: {err}"),
            },
        }
    }
}

/// Prints the `flynn cluster add` command for this cluster.
pub(super) async fn cli_add_command() -> Outcome {
    let cluster = connect()?;
    print(&format!("{}\n", flynn_bootstrap::add_command(&cluster.discoverd).await?));
    Ok(ExitCode::SUCCESS)
}
