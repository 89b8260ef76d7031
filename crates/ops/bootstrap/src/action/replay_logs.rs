//! Has the controller replay the archived logs of a restore's plan.

use std::collections::{BTreeMap, BTreeSet};

use flynn_controller_client::Client;
use flynn_types::backup::{Contents, LogReplay, SavedDatabase};
use flynn_types::controller::Resource;
use flynn_types::engine::PLATFORM_SERVER;
use flynn_types::error::with_causes;
use flynn_types::time::GoTime;

use crate::context::Context;
use crate::error::{Result, ResultExt as _, failure};
use crate::restore_plan::Item;

/// The names of the databases must fit into one variable of the job.
const MAX_DATABASES_PER_REPLAY: usize = 1000;
/// Is among the members that are done while a database in the platform's server may be half replaced.
const REPLACING_IN_PLATFORM: &str = "replacing-in-platform";
/// Begins a note among the members that are done, as `note ID TEXT`. A resumed run must still report a lost log.
const NOTE: &str = "note ";

/// The data step of a restore, while it replays logs.
pub(super) struct Replays<'a> {
    pub(super) controller: &'a Client,
    pub(super) contents: &'a Contents,
    pub(super) resources: &'a [Resource],
    /// The members that are done or skipped, and the ids of the resources that have replayed their logs.
    pub(super) done: &'a mut BTreeSet<String>,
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
            let may_be_incomplete = server == PLATFORM_SERVER && self.done.contains(REPLACING_IN_PLATFORM);
            request.at = (*time).into();
            request.resources = items.iter().filter(|item| !is_skipped(item)).map(|item| item.id.clone()).collect();

            let failures = self.replay(context, server, &request).await?;
            if plan.point.time.is_some() {
                refuse_failures(&items, &failures)?;
            }

            for item in items {
                let prefix = format!("{NOTE}{} ", item.id);
                self.done.retain(|entry| !entry.starts_with(&prefix));
                if self.done.contains(&item.id) {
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
                self.done.insert(prefix + &note);
            }
            context.save_plan(self.done)?;
        }
        Ok(())
    }

    fn saved(&self, id: &str) -> Option<&SavedDatabase> {
        self.contents.databases.iter().find(|saved| saved.resource == id)
    }

    /// An app may have written to a database that an earlier run has finished.
    fn is_waiting(&self, item: &Item) -> bool {
        let member = self.saved(&item.id).and_then(SavedDatabase::member);
        let is_done = self.done.contains(&item.id) || member.is_some_and(|member| self.done.contains(&member));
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

            let has_marked = server == PLATFORM_SERVER && self.done.insert(REPLACING_IN_PLATFORM.to_owned());
            context.save_plan(self.done)?;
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
            if has_marked {
                self.done.remove(REPLACING_IN_PLATFORM);
            }

            for resource in self.resources.iter().filter(|it| ids.contains(&it.id) && !failures.contains_key(&it.id)) {
                // The log's dump has no limits, so they are those of the copy.
                let limits = self.saved(&resource.id).map(|saved| saved.limits).unwrap_or_default();
                let limited = self.controller.set_database_limits(resource, &limits).await;
                limited.with_context(|| format!("set the limits of the resource {}", resource.id))?;
                self.done.insert(resource.id.clone());
            }
            context.save_plan(self.done)?;
            all_failures.extend(failures);
        }
        Ok(all_failures)
    }
}

/// Returns the notes of all runs, except for the databases that a later run has replayed.
pub(super) fn notes(done: &BTreeSet<String>) -> Vec<&str> {
    let notes = done.iter().filter_map(|entry| entry.strip_prefix(NOTE)?.split_once(' '));
    notes.filter(|(id, _)| !done.contains(*id)).map(|(_, text)| text).collect()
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

#[cfg(test)]
mod tests {
    #[test]
    fn a_resumed_bootstrap_still_names_the_database_that_has_lost_its_log() {
        let done = ["postgres-a", "note a it has only its copy", "b", "note b it has no data"];
        assert_eq!(super::notes(&done.map(str::to_owned).into()), ["it has only its copy"]);
    }
}
