//! `flynn-host check`.

mod other_hosts;

use std::process::ExitCode;

use clap::Args;
use flynn_check::{Link, Severity};
use tokio::signal::unix::{SignalKind, signal};

use super::cluster::{host_key, warn};
use super::{Outcome, print};
use crate::daemon;

#[derive(Args)]
pub(super) struct Check {
    /// Confirm that this disk is no copy: its host has moved to other hardware
    #[arg(long)]
    same_host: bool,
    /// For the installer, before the programs are in place: start no test job
    #[arg(long, hide = true)]
    before_install: bool,
}

impl Check {
    /// Fails if a finding is an error.
    pub(super) async fn run(&self) -> Outcome {
        let options = daemon::configured_options()?;
        if self.same_host {
            daemon::adopt_state(&options)?;
        }

        let mut findings = daemon::check_machine(&options, true)?;
        if !self.before_install {
            findings.extend(other_hosts::join_problems(&options, host_key()).await);
            let links = other_hosts::links().await?;
            links.iter().for_each(|link| warn(&format!("Link to {link}")));
            findings.extend(links.iter().filter_map(Link::finding));

            // Catching Ctrl-C lets the trial, which takes a moment, remove its mounts.
            let _interrupts = signal(SignalKind::interrupt())?;
            findings.extend(daemon::try_a_job(&options).await?);
            findings.sort_by_key(|finding| finding.severity);
        }

        for finding in &findings {
            let label = if finding.severity == Severity::Error { "error" } else { "warning" };
            print(&format!("{label}: {}\n  to fix it: {}\n", finding.problem, finding.remedy));
        }
        if findings.iter().any(|finding| finding.severity == Severity::Error) {
            return Ok(ExitCode::FAILURE);
        }
        if !self.before_install {
            let storage = if options.uses_zfs()? { "ZFS" } else { "plain folders" };
            warn(&format!("A test job ran. This host stores its volumes in {storage}."));
            print("This server can run Flynn.\n");
        }
        Ok(ExitCode::SUCCESS)
    }
}
