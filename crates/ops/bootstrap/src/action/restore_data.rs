//! Brings back what a complete backup holds beside the platform's databases, and then starts the apps.

use std::collections::BTreeSet;

use flynn_controller_client::{Client, ClientError};
use flynn_destination::streams::{self, Chunks};
use flynn_types::backup::SavedDatabase;
use flynn_types::controller::Resource;
use flynn_types::network::{self, NetworkPolicy};
use serde::Deserialize;

use super::outcome::Outcome;
use super::replay_logs::{self, Replays};
use crate::context::Context;
use crate::error::{Result, ResultExt as _, failure};

/// Its plan lists the members that are done, so a second run never overwrites what an app has written since.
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
        let mut done: BTreeSet<String> = context.planned()?.unwrap_or_default();

        let policy = context.cluster.discoverd.document::<NetworkPolicy>(network::SERVICE);
        policy.update(|_| Some(contents.network.clone())).await.with_context(|| "restore the network rules".into())?;

        // A resource that was created during the backup may have data in it, but no record.
        let controller = context.controller().await?;
        let resources = controller.all_resources().await.with_context(|| "list the resources".into())?;
        let apps = controller.apps().await.with_context(|| "list the apps".into())?;
        let skipped = context.env_var("SKIP_MEMBERS").unwrap_or_default();
        done.extend(skipped.split_terminator(',').map(str::to_owned));
        let restoring = |member: &str| {
            format!("restore {member} (to go on without it, repeat the command with SKIP_MEMBERS={member})")
        };

        let replays = Replays { controller: &controller, contents, resources: &resources, done: &mut done };
        Box::pin(replays.run(context)).await?;

        for saved in &contents.databases {
            let resource = resources.iter().find(|it| it.id == saved.resource && !done.contains(&it.id));
            let Some((resource, member)) = resource.zip(saved.member()).filter(|(_, member)| !done.contains(member))
            else {
                continue;
            };
            context.info(&format!("restoring a database of {}", saved.app));
            load(&controller, resource, saved, streams::unpacked(&member, read(&member)?))
                .await
                .with_context(|| restoring(&member))?;
            done.insert(member);
            context.save_plan(&done)?;
        }
        for saved in &contents.volumes {
            let member = saved.member();
            let Some(app) = apps.iter().find(|app| app.id == saved.app_id && !done.contains(&member)) else { continue };
            context.info(&format!("restoring a volume of {} at {}", app.name, saved.path));
            controller.restore_volume(saved, read(&member)?).await.with_context(|| restoring(&member))?;
            done.insert(member);
            context.save_plan(&done)?;
        }

        controller.start_held_formations().await.with_context(|| "start the apps".into())?;
        for text in &contents.left_out {
            // A plan has named the time of each copy already, and a database that has replayed its log needs no copy.
            let is_in_plan = context.restore_plan.is_some() && text.starts_with("its own copy of");
            let is_replayed = text.split(' ').any(|word| done.contains(word));
            if !is_in_plan && !is_replayed {
                context.info(&format!("not in the backup: {text}"));
            }
        }
        replay_logs::notes(&done).into_iter().for_each(|note| context.info(note));
        Ok(Outcome::empty())
    }
}

async fn load(
    controller: &Client,
    resource: &Resource,
    saved: &SavedDatabase,
    dump: Chunks,
) -> std::result::Result<(), ClientError> {
    controller.restore_resource(&resource.id, &saved.options, dump).await?;
    controller.set_database_limits(resource, &saved.limits).await.map(drop)
}
