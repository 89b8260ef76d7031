//! Brings back what a complete backup holds beside the platform's databases, and then starts the apps.

use flynn_controller_client::{Client, ClientError};
use flynn_destination::copies::{Candidate, ItemData};
use flynn_destination::streams::{self, Chunks};
use flynn_types::backup::SavedDatabase;
use flynn_types::controller::Resource;
use flynn_types::network::{self, NetworkPolicy};
use serde::Deserialize;

use super::data_progress::{DataProgress, SavedProgress};
use super::outcome::Outcome;
use super::replay_logs::Replays;
use crate::context::Context;
use crate::download;
use crate::error::{Result, ResultExt as _, failure};

#[derive(Deserialize)]
pub(crate) struct RestoreData {}

impl RestoreData {
    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
        let backup = context.backup.filter(|_| !context.is_done());
        let Some((archive, contents)) = backup.and_then(|it| Some((&it.archive, it.contents.as_ref()?))) else {
            return Ok(Outcome::empty());
        };
        let read = |name: &str| {
            archive.member(name).map(streams::from_reader).ok_or_else(|| failure(format!("the backup lacks {name}")))
        };
        let mut progress = context.planned::<SavedProgress>()?.map(DataProgress::from).unwrap_or_default();

        let policy = context.cluster.discoverd.document::<NetworkPolicy>(network::SERVICE);
        policy.update(|_| Some(contents.network.clone())).await.with_context(|| "restore the network rules".into())?;

        // A resource that was created during the backup may have data in it, but no record.
        let controller = context.controller().await?;
        let resources = controller.all_resources().await.with_context(|| "list the resources".into())?;
        let apps = controller.apps().await.with_context(|| "list the apps".into())?;
        let skipped = context.env_var("SKIP_MEMBERS").unwrap_or_default();
        progress.members.extend(skipped.split_terminator(',').map(str::to_owned));

        let replays = Replays { controller: &controller, contents, resources: &resources, progress: &mut progress };
        Box::pin(replays.run(context)).await?;

        for saved in &contents.databases {
            let resource = resources.iter().find(|it| it.id == saved.resource && !progress.filled.contains(&it.id));
            let member = saved.member().filter(|member| !progress.members.contains(member));
            let Some((resource, member)) = resource.zip(member) else { continue };

            context.info(&format!("restoring a database of {}", saved.app));
            load(&controller, resource, saved, read(&member)?).await.with_context(|| restoring(&member))?;
            progress.members.insert(member);
            context.save_plan(&progress)?;
        }
        Box::pin(load_lost_databases(context, &controller, &resources, &mut progress)).await?;

        for saved in &contents.volumes {
            let member = saved.member();
            let app = apps.iter().find(|app| app.id == saved.app_id && !progress.members.contains(&member));
            let Some(app) = app else { continue };

            context.info(&format!("restoring a volume of {} at {}", app.name, saved.path));
            controller.restore_volume(saved, read(&member)?).await.with_context(|| restoring(&member))?;
            progress.members.insert(member);
            context.save_plan(&progress)?;
        }

        controller.start_held_formations().await.with_context(|| "start the apps".into())?;
        progress.report(&contents.left_out).iter().for_each(|line| context.info(line));
        Ok(Outcome::empty())
    }
}

fn restoring(member: &str) -> String {
    format!("restore {member} (to go on without it, repeat the command with SKIP_MEMBERS={member})")
}

/// Loads the last copy of each database whose server was given up. No backup since the loss lists such a database.
async fn load_lost_databases(
    context: &mut Context<'_>,
    controller: &Client,
    resources: &[Resource],
    progress: &mut DataProgress,
) -> Result<()> {
    let records = controller.data_records().await.with_context(|| "list the lost databases".into())?;
    let lost = records.unwrap_or_default().databases.into_iter().filter(|database| database.server.is_empty());
    progress.lost.extend(lost.map(|database| database.id));
    context.save_plan(progress)?;

    for id in &progress.lost - &progress.filled {
        let resource = resources.iter().find(|it| it.id == id && !progress.members.contains(&id));
        let Some(resource) = resource else { continue };
        let copy = download::earlier_copy(context.options, context.restore_plan, &id).await;
        let Some((chosen, ItemData { contents, data })) = copy.with_context(|| restoring(&id))? else { continue };
        let Some(saved) = contents.databases.first() else { continue };

        context.info(&format!("restoring a lost database of {}", saved.app));
        load(controller, resource, saved, data).await.with_context(|| restoring(&id))?;

        progress.mark_filled(&id);
        progress.notes.insert(id, describe_lost(saved, &chosen, &contents.left_out));
        context.save_plan(progress)?;
    }
    Ok(())
}

fn describe_lost(saved: &SavedDatabase, copy: &Candidate, omissions: &[String]) -> String {
    let SavedDatabase { resource, app, .. } = saved;
    let kind = if copy.is_usable { "copy" } else { "unproven copy" };
    let mut text =
        format!("the resource {resource} of {app} was lost with its server, and has its {kind} of {}", copy.backup);
    text.extend(omissions.iter().map(|omission| format!("; that copy lacks {omission}")));
    text
}

/// Takes the bytes of the database's member, which may be compressed.
async fn load(
    controller: &Client,
    resource: &Resource,
    saved: &SavedDatabase,
    data: Chunks,
) -> std::result::Result<(), ClientError> {
    let dump = streams::unpacked(&saved.member().unwrap_or_default(), data);
    controller.restore_resource(&resource.id, &saved.options, dump).await?;
    controller.set_database_limits(resource, &saved.limits).await.map(drop)
}
