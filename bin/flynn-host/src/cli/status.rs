//! `flynn-host status`.

use std::process::ExitCode;

use clap::Args;
use flynn_lifecycle::Lifecycle;

use super::cluster::connect;
use super::{Outcome, print};

#[derive(Args)]
pub(super) struct Status {
    /// As JSON
    #[arg(long)]
    json: bool,
    /// As metrics for Prometheus
    #[arg(long, conflicts_with = "json")]
    metrics: bool,
}

impl Status {
    /// Fails if the cluster is unhealthy.
    pub(super) async fn run(self) -> Outcome {
        let report = Lifecycle::new(connect()?).report().await?;
        print(&match (self.json, self.metrics) {
            (true, _) => serde_json::to_string_pretty(&report)? + "\n",
            (_, true) => report.metrics(),
            _ => report.to_string(),
        });
        Ok(if report.healthy { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}
