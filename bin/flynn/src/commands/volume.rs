//! `flynn volume`

mod changes;
mod from_backup;

use chrono::Utc;
use flynn_controller_client::Client;
use flynn_types::controller::{DETACHED, Volume, VolumeMount, VolumeState};
use flynn_types::resource::{ResourceType, format_value};
use flynn_types::time::{GoTime, age};

use super::release::go_time;
use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::table::{Cell, Table};
use crate::usage::Arguments;

pub(super) const HELP: &str = "usage: flynn volume [-w] [--json]
       flynn volume show [--json] <id>
       flynn volume add <type> <path> [--size <size>] [--no-restart]
       flynn volume resize <type> <path> <size>
       flynn volume remove <type> <path>
       flynn volume attach <id> [<job>]
       flynn volume snapshot <job>
       flynn volume snapshots [--json]
       flynn volume restore <snapshot> [<job>]
       flynn volume restore --backup=<id> [--replace] <job>
       flynn volume delete [-y] <id>
       flynn volume decommission <id>

Give the jobs of an app folders whose files last

After `flynn volume add web /data`, each web job has a volume of its own at that path, which it
keeps through deployments, restarts and scaling. `remove` stops mounting the path.

A <job> is a name such as web.1; `snapshot` also takes a volume's id. `restore` and `attach`
restart the job on other data, and keep the volume that it had. Only `delete` deletes data: a
snapshot, or a volume with its snapshots. No job gets a volume that is decommissioned.

With --backup, `restore` makes detached copies of the job's volumes, unless you add --replace.

Options:
  --backup=<id>  one that `flynn -a APP backup` lists, or `latest` for the last good one
  --replace      restart the job on the copies
  --size=<size>  such as 10GB; unlimited by default
  --no-restart   leave the running jobs without the volume until the next deployment
  -y, --yes      skip the confirmation prompt
  -w, --wide     with the job, the path and the size, as on a terminal
  --json         as JSON
";

/// Returns the volumes of a job, of a process type's first job, or the one with this id. There is at least one.
async fn find(controller: &Client, app: &str, reference: &str) -> Result<Vec<Volume>, Failure> {
    let names = [reference.to_owned(), format!("{reference}.1")];
    let mut volumes = controller.app_volumes(app).await?;
    volumes.retain(|volume| volume.id == reference || volume.owner().is_some_and(|owner| names.contains(&owner)));
    if volumes.is_empty() {
        return Err(Failure::new(format!("{app} has no volume for {reference}: `flynn volume` lists its volumes")));
    }
    Ok(volumes)
}

/// Returns the reference in the form that the controller takes.
pub(super) async fn owner_or_id(controller: &Client, app: &str, reference: &str) -> Result<String, Failure> {
    let volume = find(controller, app, reference).await?.swap_remove(0);
    Ok(volume.owner().filter(|_| volume.id != reference).unwrap_or(volume.id))
}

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
        ["add"] => changes::add(&controller, app, arguments).await,
        ["resize"] => changes::resize(&controller, app, arguments).await,
        ["remove"] => changes::remove(&controller, app, arguments).await,
        ["attach"] => changes::attach(&controller, app, id, arguments.value("<job>")).await,
        ["restore"] if arguments.has("--backup") => from_backup::restore(&controller, app, arguments).await,
        ["restore"] => changes::restore(&controller, app, arguments).await,
        ["delete"] => changes::delete(&controller, app, id, arguments.has("--yes")).await,
        ["snapshot"] => {
            for volume in find(&controller, app, arguments.value("<job>").unwrap_or_default()).await? {
                output::print_line(&controller.snapshot_volume(app, &volume.id).await?.id)?;
            }
            Ok(())
        }
        ["snapshots"] => list_snapshots(&controller, app, arguments.has("--json")).await,
        ["decommission"] => {
            let volume = controller.decommission_volume(app, id).await?;
            let time = go_time(volume.decommissioned_at);
            output::print_line(&format!("volume {id} successfully decommissioned at {time}"))
        }
        _ => {
            let volumes = controller.app_volumes(app).await?;
            if arguments.has("--json") {
                output::print_json(&volumes)
            } else if output::is_wide(arguments) {
                list_wide(volumes, &controller.volume_mounts(app).await?)
            } else {
                list(&volumes)
            }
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

fn list_wide(mut volumes: Vec<Volume>, mounts: &[VolumeMount]) -> Result<(), Failure> {
    volumes.retain(|volume| volume.state != VolumeState::Destroyed);
    volumes.sort_by_key(|volume| {
        (volume.job_type.clone(), volume.owner().is_none(), volume.number(), volume.path.clone())
    });
    let mut table = Table::with_header(["ID", "JOB", "PATH", "SIZE", "HOST", "STATE", "CREATED"]);
    for volume in volumes {
        let state = match volume {
            Volume { decommissioned_at: Some(_), .. } => "decommissioned",
            _ if volume.number() == Some(DETACHED) => "detached",
            Volume { job_id: Some(_), .. } => "mounted",
            _ => "idle",
        };
        let mount =
            mounts.iter().find(|it| it.job_type == volume.job_type && it.path == volume.path && it.size_bytes > 0);
        let size = mount
            .filter(|_| volume.owner().is_some())
            .map(|mount| format_value(ResourceType::TempDisk, mount.size_bytes));
        let (job, created) =
            (volume.owner().unwrap_or(volume.job_type), age(volume.created_at.unwrap_or_default(), Utc::now()));
        table.row(
            [
                volume.id,
                job,
                volume.path,
                size.unwrap_or_else(|| "-".to_owned()),
                volume.host_id,
                state.to_owned(),
                created,
            ]
            .map(Cell::from),
        );
    }
    table.print()
}

async fn list_snapshots(controller: &Client, app: &str, as_json: bool) -> Result<(), Failure> {
    let snapshots = controller.volume_snapshots(app).await?;
    if as_json {
        return output::print_json(&snapshots);
    }
    let mut table = Table::with_header(["ID", "VOLUME", "HOST", "CREATED"]);
    for snapshot in snapshots {
        table.row(
            [snapshot.id, snapshot.volume_id, snapshot.host_id, age(snapshot.created_at, Utc::now())].map(Cell::from),
        );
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
