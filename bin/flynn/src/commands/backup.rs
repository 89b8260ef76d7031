//! `flynn backup`

mod configure;
mod copies;
pub(super) mod download;

use std::time::Duration;

use flynn_controller_client::Client;
use flynn_types::backup::{BackupOptions, BackupOverview, BackupState, CopyState, LATEST};
use flynn_types::resource::{ResourceType, format_value};
use tokio::time::Instant;

use crate::context::Context;
use crate::failure::Failure;
use crate::table::{Cell, Table};
use crate::target::Target;
use crate::usage::Arguments;
use crate::{output, times};

pub(super) const HELP: &str = "usage: flynn backup [--json]
       flynn backup configure [--destination <url>] [--key-file <file>] [--replace-key]
         [--schedule <cron>] [--time-zone <zone>] [--daily <n>] [--weekly <n>] [--monthly <n>]
       flynn backup copies [--json]
       flynn backup run [--no-volumes]
       flynn backup download [-q] [--file <file>] [<id>]

Show and set up the backups that the cluster makes by itself

A backup makes a copy of each database and each volume, which `copies` lists. The cluster reads
each copy back and restores it into a scratch server. Only then is the copy good. Without a
destination, the last three copies stay on the hosts.

`configure` changes only the settings that you name. It takes the credentials of a destination
from your environment: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and S3_REGION or S3_ENDPOINT;
GCS_CREDENTIALS; or AZURE_STORAGE_ACCOUNT and AZURE_STORAGE_KEY.

`run` makes and proves a backup now. `download` saves one decrypted, by default the last good one.
With -a, the command lists the backups of one app, for `resource restore` and `volume restore`.

Options:
  --destination=<url>  s3://BUCKET/FOLDER, gs://BUCKET/FOLDER, az://CONTAINER/FOLDER, or none
  --key-file=<file>    the key that encrypts the backups there; it is created if it is missing
  --replace-key        accept a key that does not open the backups which are already there
  --schedule=<cron>    five fields such as '0 3 * * *', or off
  --time-zone=<zone>   of the schedule, such as Europe/Berlin
  --daily=<n>          how many daily backups the destination keeps
  --weekly=<n>         how many weekly ones
  --monthly=<n>        how many monthly ones
  --no-volumes         leave the volumes of apps out
  --file=<file>        instead of standard output
  -q, --quiet          without progress
  --json               as JSON
";

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Outlasts a failover.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let controller = context.controller().await?;
    if arguments.command() == ["copies"] {
        let app = if context.has_app_option() { Some(context.app()?) } else { None };
        return copies::list(&controller, app, arguments.has("--json")).await;
    }
    if context.has_app_option() {
        if !arguments.command().is_empty() {
            return Err(Failure::new("this concerns the backups of all apps: type it without -a"));
        }
        return list_of_app(&controller, context.app()?, arguments.has("--json")).await;
    }

    let present =
        overview(&controller).await.map_err(|err| err.hint("`flynn -a APP backup` lists those of one app"))?;
    match arguments.command()[..] {
        ["configure"] => {
            configure::run(&controller, present.settings, arguments).await?;
            print_settings(&overview(&controller).await?)
        }
        ["run"] => make(&controller, BackupOptions { without_volumes: arguments.has("--no-volumes") }).await,
        ["download"] => {
            let target = Target::open(arguments.value("--file"))?;
            let archive = controller.stored_archive(arguments.value("<id>").unwrap_or(LATEST)).await?;
            download::save(archive, &target, None, arguments.has("--quiet")).await?;
            target.commit()
        }
        _ if arguments.has("--json") => output::print_json(&present),
        _ => {
            print_settings(&present)?;
            print_backups(present, &copies::missing_backups(&controller).await?)
        }
    }
}

pub(super) async fn overview(controller: &Client) -> Result<BackupOverview, Failure> {
    controller.backups().await?.ok_or_else(|| Failure::new("this cluster is too old for that: update it"))
}

pub(super) fn print_left_out(left_out: &[String]) {
    left_out.iter().for_each(|text| output::message(&format!("Left out: {text}")));
}

fn print_settings(overview: &BackupOverview) -> Result<(), Failure> {
    let settings = &overview.settings;
    let (place, kept) = match &settings.destination {
        Some(destination) => (
            &*destination.url,
            format!(
                "{} daily, {} weekly, {} monthly",
                settings.keep_daily, settings.keep_weekly, settings.keep_monthly
            ),
        ),
        None => {
            ("the hosts, which protects against mistakes, but not against losing the servers", "the last 3".to_owned())
        }
    };
    for (label, value) in [
        ("Destination:", place),
        ("Schedule:", &format!("{} ({})", settings.schedule, settings.time_zone)),
        ("Keeps:", &kept),
        ("Next backup:", &times::utc(overview.next_at)),
        ("Last good one:", &times::utc(overview.last_good().map(|backup| backup.created_at))),
    ] {
        output::print_line(&format!("{label:16}{value}"))?;
    }
    Ok(())
}

fn print_backups(overview: BackupOverview, missing: &[String]) -> Result<(), Failure> {
    for warning in &overview.warnings {
        output::print_line(&format!("warning: {}\n  to fix it: {}", warning.problem, warning.remedy))?;
    }
    print_left_out(overview.last_good().map_or(&[], |backup| &backup.left_out));

    let mut table = Table::with_header(["ID", "STATE", "SIZE", "PLACE"]);
    for backup in overview.backups {
        let size = format_value(ResourceType::Memory, backup.size_bytes.cast_signed());
        let state = if missing.contains(&backup.id) { CopyState::Missing.as_str() } else { backup.state.as_str() };
        table.row([backup.id, state.to_owned(), size, backup.place].map(Cell::from));
    }
    output::print_line("").and_then(|()| table.print())
}

async fn list_of_app(controller: &Client, app: &str, as_json: bool) -> Result<(), Failure> {
    let backups = controller.app_backups(app).await?;
    if as_json {
        return output::print_json(&backups);
    }

    let mut table = Table::with_header(["ID", "STATE", "DATABASES", "VOLUMES"]);
    for backup in backups {
        table.row(
            [backup.id, backup.state.to_string(), backup.resources.len().to_string(), backup.volumes.len().to_string()]
                .map(Cell::from),
        );
    }
    table.print()?;

    copies::print_problems(&controller.app_backup_copies(app).await?.unwrap_or_default());
    Ok(())
}

async fn make(controller: &Client, options: BackupOptions) -> Result<(), Failure> {
    let mut backup = controller.start_backup(options).await?;
    output::message("Making and proving a backup. This continues if you leave.");

    let mut answered_at = Instant::now();
    while !backup.state.is_final() {
        tokio::time::sleep(POLL_INTERVAL).await;
        let overview = match overview(controller).await {
            Err(_) if answered_at.elapsed() < SILENCE_TIMEOUT => continue,
            overview => overview?,
        };
        answered_at = Instant::now();
        backup = overview
            .backups
            .into_iter()
            .find(|it| it.id == backup.id)
            .ok_or_else(|| Failure::new("the backup has expired"))?;
    }

    print_left_out(&backup.left_out);
    if backup.state != BackupState::Good {
        return Err(Failure::new(format!("the backup {} is not good ({}): {}", backup.id, backup.state, backup.error)));
    }
    copies::check_all_good(controller, &backup.id).await?;
    output::message("The backup is good.");
    output::print_line(&backup.id)
}
