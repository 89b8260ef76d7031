//! Has the controller replay the archived logs of a restore's plan.

use std::collections::BTreeMap;

use flynn_controller_client::Client;
use flynn_types::backup::{Contents, LogReplay, SavedDatabase};
use flynn_types::controller::Resource;
use flynn_types::engine::PLATFORM_SERVER;
use flynn_types::error::with_causes;
use flynn_types::time::GoTime;

use super::data_progress::DataProgress;
use crate::context::Context;
use crate::error::{Result, ResultExt as _, failure};
use crate::restore_plan::Item;

/// The names of the databases must fit into one variable of the job.
const MAX_DATABASES_PER_REPLAY: usize = 1000;

/// The data step of a restore, while it replays logs.
pub(super) struct Replays<'a> {
    pub(super) controller: &'a Client,
    pub(super) contents: &'a Contents,
    pub(super) resources: &'a [Resource],
    pub(super) progress: &'a mut DataProgress,
}

impl Replays<'_> {
    /// Prints and saves a note for each database that is left to its copy after all.
    pub(super) async fn run(mut self, context: &mut Context<'_>) -> Result<()> {
        let (Some(plan), Some(source)) = (context.restore_plan, &context.options.bucket) else { return Ok(()) };
        let skipped = context.env_var("SKIP_REPLAYS").unwrap_or_default();
        let is_skipped = |item: &Item| skipped.split(',').any(|id| id == "all" || id == item.id);

        let mut request = LogReplay::default();
        request.destination = source.destination.clone();
        request.writer = plan.point.writer().to_owned();

        for ((server, time), items) in &plan.replays {
            let items: Vec<_> = items.iter().filter(|item| self.is_waiting(item)).collect();
            let may_be_incomplete = server == PLATFORM_SERVER && self.progress.is_replacing_in_platform;
            request.at = (*time).into();
            request.resources = items.iter().filter(|item| !is_skipped(item)).map(|item| item.id.clone()).collect();

            let failures = self.replay(context, server, &request).await?;
            if plan.point.time.is_some() {
                refuse_failures(&items, &failures)?;
            }

            for item in items {
                if self.progress.filled.contains(&item.id) {
                    continue;
                }

                let reason = failures.get(&item.id).map_or("it is in SKIP_REPLAYS", String::as_str);
                let outcome = match item.copied_at {
                    _ if may_be_incomplete => "may be incomplete after an interrupted replay".to_owned(),
                    Some(time) => format!("has only its copy of {}", GoTime::from(time)),
                    None => "has no data".to_owned(),
                };
                let note = format!("{} {outcome}, because its log was not replayed: {reason}", item.description);
                context.info(&note);
                self.progress.notes.insert(item.id.clone(), note);
            }
            context.save_plan(self.progress)?;
        }
        Ok(())
    }

    fn saved(&self, id: &str) -> Option<&SavedDatabase> {
        self.contents.databases.iter().find(|saved| saved.resource == id)
    }

    /// An app may have written to a database that an earlier run has finished.
    fn is_waiting(&self, item: &Item) -> bool {
        let member = self.saved(&item.id).and_then(SavedDatabase::member);
        let DataProgress { members, filled, .. } = &*self.progress;
        let is_done = filled.contains(&item.id) || member.is_some_and(|member| members.contains(&member));
        !is_done && self.resources.iter().any(|resource| resource.id == item.id)
    }

    /// Returns the reason for each resource that has failed.
    async fn replay(
        &mut self,
        context: &mut Context<'_>,
        server: &str,
        request: &LogReplay,
    ) -> Result<BTreeMap<String, String>> {
        let mut all_failures = BTreeMap::new();
        for ids in request.resources.chunks(MAX_DATABASES_PER_REPLAY) {
            context.info(&format!("replaying the log of {server} up to {}", request.at));
            let mut request = request.clone();
            request.resources = ids.to_vec();

            let was_interrupted = self.progress.is_replacing_in_platform;
            self.progress.is_replacing_in_platform |= server == PLATFORM_SERVER;
            context.save_plan(self.progress)?;
            let failures = match self.controller.replay_log(&request).await {
                // The databases of an instance can still get their copies.
                Err(err) if server != PLATFORM_SERVER => ids.iter().map(|id| (id.clone(), with_causes(&err))).collect(),
                failures => failures.with_context(|| {
                    format!(
                        "replay the log of {server} (repeat the command; to keep the copies, set SKIP_REPLAYS={})",
                        ids.join(",")
                    )
                })?,
            };
            self.progress.is_replacing_in_platform = was_interrupted;

            for resource in self.resources.iter().filter(|it| ids.contains(&it.id) && !failures.contains_key(&it.id)) {
                // The log's dump has no limits, so they are those of the copy.
                let limits = self.saved(&resource.id).map(|saved| saved.limits).unwrap_or_default();
                let limited = self.controller.set_database_limits(resource, &limits).await;
                limited.with_context(|| format!("set the limits of the resource {}", resource.id))?;
                self.progress.mark_filled(&resource.id);
            }
            context.save_plan(self.progress)?;
            all_failures.extend(failures);
        }
        Ok(all_failures)
    }
}

/// Somebody who has asked for a time must decide whether the apps may start on older data.
fn refuse_failures(items: &[&Item], failures: &BTreeMap<String, String>) -> Result<()> {
    let Some((item, reason)) = items.iter().find_map(|item| Some((item, failures.get(&item.id)?))) else {
        return Ok(());
    };
    let ids: Vec<_> = failures.keys().map(String::as_str).collect();
    Err(failure(format!(
        "cannot replay the log of {} (to take copies instead, repeat the command with SKIP_REPLAYS={}): {reason}",
        item.description,
        ids.join(",")
    )))
}
