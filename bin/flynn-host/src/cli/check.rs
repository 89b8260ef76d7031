//! `flynn-host check`.

use std::process::ExitCode;

use clap::Args;
use flynn_check::Severity;

use super::{Outcome, print};
use crate::daemon;

#[derive(Args)]
pub(super) struct Check {
    /// Confirm that this disk is no copy: its host has moved to other hardware
    #[arg(long)]
    same_host: bool,
}

impl Check {
    /// Fails if a finding is an error.
    pub(super) fn run(&self) -> Outcome {
        let options = daemon::configured_options()?;
        if self.same_host {
            daemon::adopt_state(&options)?;
        }
        let findings = daemon::check_machine(&options, true)?;
        for finding in &findings {
            let label = if finding.severity == Severity::Error { "error" } else { "warning" };
            print(&format!("{label}: {}\n  to fix it: {}\n", finding.problem, finding.remedy));
        }
        if findings.iter().any(|finding| finding.severity == Severity::Error) {
            return Ok(ExitCode::FAILURE);
        }
        print("This server can run Flynn.\n");
        Ok(ExitCode::SUCCESS)
    }
}
