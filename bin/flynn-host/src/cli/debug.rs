//! `collect-debug-info`: writes a tarball of diagnostics. Nothing is uploaded.

use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};

use anyhow::{Context as _, bail};
use clap::Args;

use super::cluster::{all_hosts, all_jobs, connect, warn};
use super::{Outcome, print};
use crate::daemon;

/// Only this many bytes from the end of a log go into the tarball.
const MAX_LOG_BYTES: u64 = 10 << 20;

#[derive(Args)]
pub(super) struct Collect {
    /// Write a tarball; always the case
    #[arg(long, hide = true)]
    tarball: bool,
    /// Include the environment of jobs, which may hold secrets
    #[arg(long)]
    include_env: bool,
    /// Directory of the daemon's log
    #[arg(long, value_name = "DIR", default_value = "/var/log/flynn")]
    log_dir: PathBuf,
    /// Tarball to write
    #[arg(long, value_name = "PATH", default_value = "flynn-host-debug.tar.gz")]
    filename: PathBuf,
}

impl Collect {
    pub(super) async fn run(self) -> Outcome {
        let directory = std::env::temp_dir().join(format!("flynn-host-debug-{}", std::process::id()));
        std::fs::create_dir_all(&directory).with_context(|| format!("create {}", directory.display()))?;
        let collected = self.collect(&directory).await;
        let _ = std::fs::remove_dir_all(&directory); // a leftover in the temporary directory is harmless
        collected?;
        print(&format!("{}\n", std::path::absolute(&self.filename)?.display()));
        Ok(ExitCode::SUCCESS)
    }

    async fn collect(&self, directory: &Path) -> anyhow::Result<()> {
        for (name, command) in [
            ("version.txt", ["flynn-host", "version"].as_slice()),
            ("uname.txt", &["uname", "-a"]),
            ("df.txt", &["df", "-h"]),
            ("free.txt", &["free", "-m"]),
            ("mounts.txt", &["cat", "/proc/mounts"]),
            ("interfaces.txt", &["ip", "address"]),
            ("routes.txt", &["ip", "route"]),
            ("forwarding.txt", &["bridge", "fdb"]),
            ("nftables.txt", &["nft", "list", "ruleset"]),
            ("zpool.txt", &["zpool", "status"]),
        ] {
            std::fs::write(directory.join(name), output(command).await)?;
        }
        copy_tail(&self.log_dir.join("flynn-host.log"), &directory.join("flynn-host.log"));
        if let Err(err) = self.collect_jobs(directory).await {
            warn(&format!("the cluster's jobs are left out: {err:#}"));
        }
        let status = tokio::process::Command::new("tar")
            // Otherwise a name with a colon means a file on another host.
            .args(["--force-local", "-czf"])
            .arg(&self.filename)
            .arg("-C")
            .arg(directory)
            .arg(".")
            .status()
            .await;
        match status.context("run tar")? {
            status if status.success() => Ok(()),
            status => bail!("tar ended with {status}"),
        }
    }

    async fn collect_jobs(&self, directory: &Path) -> anyhow::Result<()> {
        let cluster = connect()?;
        for host in all_hosts(&cluster).await? {
            let mut status = host.client.status().await?;
            // Older daemons include their key in the flags.
            status.flags = status.flags.map(|flags| daemon::public_flags(&flags));
            std::fs::write(directory.join(format!("host-{}.json", host.id)), serde_json::to_string_pretty(&status)?)?;
        }
        let mut jobs = all_jobs(&cluster, false).await?;
        if !self.include_env {
            jobs.iter_mut().for_each(|job| job.job.config.env.clear());
        }
        std::fs::write(directory.join("jobs.json"), serde_json::to_string_pretty(&jobs)?)?;
        Ok(())
    }
}

/// Returns a command's stdout and stderr, or the error that prevented its start.
async fn output(command: &[&str]) -> Vec<u8> {
    let Some((program, args)) = command.split_first() else { return Vec::new() };
    match tokio::process::Command::new(program).args(args).stdin(Stdio::null()).output().await {
        Ok(output) => [output.stdout, output.stderr].concat(),
        Err(err) => format!("{program}: {err}\n").into_bytes(),
    }
}

fn copy_tail(from: &Path, to: &Path) {
    use std::io::{Read as _, Seek as _, SeekFrom};
    let copy = || -> std::io::Result<()> {
        let mut file = std::fs::File::open(from)?;
        let len = file.metadata()?.len();
        file.seek(SeekFrom::Start(len.saturating_sub(MAX_LOG_BYTES)))?;
        std::io::copy(&mut file.take(MAX_LOG_BYTES), &mut std::fs::File::create(to)?)?;
        Ok(())
    };
    if let Err(err) = copy() {
        warn(&format!("{} is left out: {err}", from.display()));
    }
}
