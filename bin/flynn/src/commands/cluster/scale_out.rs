//! `flynn cluster scale-out`

mod earlier_release;

use crate::commands::operation::{Follower, check_succeeded};
use crate::context::Context;
use crate::failure::Failure;
use crate::output;

const MIN_HOSTS: usize = 3;

/// The cluster does the work, and a second run follows the first.
pub(super) async fn run(context: &Context) -> Result<(), Failure> {
    let controller = context.controller().await?;
    let hosts = controller.host_count().await?;
    if hosts < MIN_HOSTS {
        let failure = Failure::new(format!("the cluster has {hosts} of {MIN_HOSTS} hosts"));
        return Err(failure.hint("start the others with --peer-ips and the address of the first"));
    }

    match controller.scale_out().await? {
        Some(operation) => check_succeeded(&Follower::new(&controller, operation, true).wait().await?)?,
        None => earlier_release::replicate(&controller).await?,
    }
    output::print_line("The cluster is replicated. `flynn-host status` shows when the database's peers have caught up.")
}
