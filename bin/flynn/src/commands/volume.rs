//! `flynn volume`

use chrono::Utc;
use flynn_types::controller::Volume;
use flynn_types::time::{GoTime, age};

use super::release::go_time;
use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::table::{Cell, Table};
use crate::usage::Arguments;

pub(super) const HELP: &str = "usage: flynn volume [--json]
       flynn volume show [--json] <id>
       flynn volume decommission <id>

Show the volumes of an app, and take them out of use

No job gets a volume that is decommissioned; its data stays until an operator deletes it.

Options:
  --json  as JSON
";

/// Returns the id of the attached job: `host-uuid`.
fn job(volume: &Volume) -> String {
    let job = volume.job_id.as_deref().filter(|job| !job.is_empty());
    job.map(|job| format!("{}-{job}", volume.host_id)).unwrap_or_default()
}

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let id = arguments.value("<id>").unwrap_or_default();
    match arguments.command()[..] {
        ["show"] => {
            let volume = controller.app_volume(app, id).await?;
            if arguments.has("--json") { output::print_json(&volume) } else { show(&volume) }
        }
        ["decommission"] => {
            let volume = controller.decommission_volume(app, id).await?;
            let time = go_time(volume.decommissioned_at);
            output::print_line(&format!("volume {id} successfully decommissioned at {time}"))
        }
        _ => {
            let volumes = controller.app_volumes(app).await?;
            if arguments.has("--json") { output::print_json(&volumes) } else { list(&volumes) }
        }
    }
}

fn list(volumes: &[Volume]) -> Result<(), Failure> {
    let mut table = Table::with_header(["ID", "HOST", "STATE", "ATTACHED JOB", "CREATED", "DECOMMISSIONED"]);
    let now = Utc::now();
    for volume in volumes {
        let cells = [
            volume.id.clone(),
            volume.host_id.clone(),
            volume.state.as_str().to_owned(),
            job(volume),
            age(volume.created_at.unwrap_or_default(), now),
            volume.decommissioned_at.is_some_and(GoTime::is_set).to_string(),
        ];
        table.row(cells.map(Cell::from));
    }
    table.print()
}

fn show(volume: &Volume) -> Result<(), Failure> {
    let mut table = Table::default();
    for (name, value) in [
        ("ID:", volume.id.clone()),
        ("State:", volume.state.as_str().to_owned()),
        ("HostID:", volume.host_id.clone()),
        ("AppID:", volume.app_id.clone()),
        ("ReleaseID:", volume.release_id.clone()),
        ("JobID:", job(volume)),
        ("JobType:", volume.job_type.clone()),
        ("CreatedAt:", go_time(volume.created_at)),
        ("UpdatedAt:", go_time(volume.updated_at)),
        ("DecommissionedAt:", go_time(volume.decommissioned_at)),
    ] {
        table.row([name.into(), Cell::from(value)]);
    }
    table.print()
}
