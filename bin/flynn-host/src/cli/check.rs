//! `flynn-host check`.

use std::process::ExitCode;

use flynn_check::Severity;

use super::{Outcome, print};
use crate::daemon;

/// Fails if a finding is an error.
pub(super) fn run() -> Outcome {
    let findings = daemon::check_machine(&daemon::configured_options()?, true)?;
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
