//! Replicates a cluster whose controller is too old to do that itself.

use flynn_catalogue::{Catalogue, Component};
use flynn_controller_client::Client;
use flynn_types::controller::{Processes, Tags};
use flynn_types::engine::ResourceOptions;

use crate::commands::scale;
use crate::failure::Failure;
use crate::{deploy, output};

const DATABASE: &str = "postgres";
/// The first copy of a large database takes long, and the scheduler cannot report its progress meanwhile.
const PROGRESS_TIMEOUT_SECS: u64 = 3600;

/// Each step looks at the cluster first, so a second run continues the first.
pub(super) async fn replicate(controller: &Client) -> Result<(), Failure> {
    accept_peers(controller, DATABASE).await?;
    for component in Catalogue::own().active() {
        scale_up(controller, component).await?;
    }
    for name in controller.instances_in_use().await? {
        let component = Component::of_instance(name);
        if !ResourceOptions::of_instance(name, &deploy::current(controller, &component.name).await?).cache {
            accept_peers(controller, &component.name).await?;
            scale_up(controller, &component).await?;
        }
    }
    Ok(())
}

async fn accept_peers(controller: &Client, server: &str) -> Result<(), Failure> {
    let mut release = deploy::base(&controller.with_secrets(&["SINGLETON"]), server).await?;
    if release.env.insert("SINGLETON".to_owned(), "false".to_owned()).is_some_and(|before| before == "true") {
        output::print_line("restarting the database, so that it accepts other peers")?;
        deploy::create(controller, server, release).await?;
    }
    Ok(())
}

async fn scale_up(controller: &Client, component: &Component) -> Result<(), Failure> {
    let app = &component.name;
    let Some(release) = controller.app_release(app).await? else { return Ok(()) };
    let current = controller.counts(app, &release.id).await?.unwrap_or_default().processes;
    let mut lacking = Processes::new();
    for (kind, replicas) in component.declaration.replicas() {
        let count = current.get(&kind).copied().unwrap_or_default();
        let is_switched_off = count == 0 && !component.is_required();
        if replicas > count.max(1) && !is_switched_off {
            lacking.insert(kind, replicas);
        }
    }
    if lacking.is_empty() {
        return Ok(());
    }
    output::print(&format!("{app}: "))?;
    scale::scale_and_wait(controller, &scale::request(app, release.id, lacking, Tags::new()), PROGRESS_TIMEOUT_SECS)
        .await
}
