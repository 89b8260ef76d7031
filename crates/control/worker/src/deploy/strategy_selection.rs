//! Turns a deployment's strategy into a rollout plan.

use flynn_types::controller::{App, DeploymentEvent, Strategy, app_meta};

use super::database_rollout_planner::Database;
use super::queries::{self, Deployment};
use super::rollout_planner::{Plan, Release, Rollout};
use super::state_machine_driver::Interrupted;
use crate::Context;

/// The app that runs service discovery in clusters of the Go implementation.
const DISCOVERD_APP: &str = "discoverd";
const DISCOVERD_NOTICE: &str =
    "discovery is part of flynn-host in this cluster, and is updated with it: no job of this app is needed";

/// Returns the plan. The inner error says why the deployment is impossible.
pub(super) async fn plan(context: &Context, deployment: &Deployment) -> Result<Result<Plan, String>, Interrupted> {
    let mut plan = match by_strategy(context, deployment).await? {
        Ok(plan) if plan.database.is_none() => plan,
        other => return Ok(other),
    };
    let types = async |release: Release, omni: bool| {
        queries::types_with_volumes(&context.pool, deployment.release_id(release), omni)
            .await
            .map_err(Interrupted::Database)
    };

    let app = queries::app(&context.pool, &deployment.app).await.map_err(Interrupted::Database)?;
    // An old receiver or router finishes its pushes after SIGTERM, which may take longer than a step of a deployment.
    plan.drain_timeout = flynn_types::source::receiver_stop_timeout(&app).unwrap_or_default();
    if !app.is_system() {
        plan.is_user_app = true;
        plan.drain_timeout = app.drain_timeout();
        plan.min_uptime = app.min_uptime();
        plan.exclusive = &types(Release::Old, false).await? & &types(Release::New, false).await?;
        let mounted =
            queries::types_with_mounts(&context.pool, &deployment.app).await.map_err(Interrupted::Database)?;
        plan.exclusive.extend(mounted);
        plan.exclusive.retain(|kind| plan.counts.contains_key(kind) && plan.types.contains(kind));
    }

    let old = types(Release::Old, true).await?;
    if !old.is_empty() {
        plan.rolling = &old & &types(Release::New, true).await?;
    }
    plan.exclusive.retain(|kind| !plan.rolling.contains(kind));
    if old.difference(&plan.rolling).any(|kind| plan.types.contains(kind)) {
        // The type is no longer omni. Started beside its old jobs, a new one would get an empty volume.
        plan.rollout = Rollout::Stepwise { first: Release::Old, batch: 1 };
    }
    Ok(Ok(plan))
}

async fn by_strategy(context: &Context, deployment: &Deployment) -> Result<Result<Plan, String>, Interrupted> {
    let stepwise = |first, batch| deployment.plan(Rollout::Stepwise { first, batch });
    Ok(match deployment.strategy() {
        Some(Strategy::AllAtOnce) => Ok(deployment.plan(Rollout::AllAtOnce)),
        Some(Strategy::OneByOne) => Ok(stepwise(Release::New, 1)),
        Some(Strategy::OneDownOneUp) => Ok(stepwise(Release::Old, 1)),
        Some(Strategy::InBatches) => match deployment.batch_size {
            Some(size) => Ok(stepwise(Release::New, i64::from(size))),
            None => {
                let hosts = context.controller.host_count().await;
                let hosts = hosts.inspect_err(|err| tracing::warn!(%err, "cannot count hosts: using batches of one"));
                Ok(stepwise(Release::New, i64::try_from(hosts.unwrap_or(1)).unwrap_or(1)))
            }
        },
        Some(Strategy::Sirenia) => {
            let database = queries::database(&context.pool, deployment).await.map_err(Interrupted::Database)?;
            with_database(stepwise(Release::New, 1), database, context.discovery.is_some())
        }
        Some(Strategy::DiscoverdMeta) => {
            let app = deployment.app.to_string();
            match context.controller.app(&app).await.map_err(Interrupted::Controller)? {
                Some(app) if is_discovery(&app) => {
                    retire_discoverd_app(context, deployment, app).await?;
                    Ok(Plan { types: Default::default(), ..deployment.plan(Rollout::AllAtOnce) })
                }
                // Only a new discoverd writes the metadata that this strategy waits for. Other jobs are up once they
                // register.
                _ => Ok(stepwise(Release::New, 1)),
            }
        }
        None => Err(format!("deployment: unknown strategy {:?}", deployment.strategy)),
    })
}

/// Adds the database to `plan`, unless it is scaled to zero.
fn with_database(plan: Plan, database: Option<Database>, has_discovery: bool) -> Result<Plan, String> {
    let Some(database) = database else { return Err("unable to determine sirenia process type".into()) };
    if !plan.counts.contains_key(&database.kind) {
        return Ok(plan);
    }
    if !plan.types.contains(&database.kind) {
        return Err("sirenia process type not present in new release".into());
    }
    if !has_discovery {
        return Err("this worker cannot find the database's peers: set DISCOVERD for it".into());
    }
    Ok(Plan { database: Some(database), ..plan })
}

fn is_discovery(app: &App) -> bool {
    app.name == DISCOVERD_APP && app.is_system()
}

/// Removes the critical flag, so that the scheduler stops the app's jobs. A restored cluster still has this app, and
/// its jobs would conflict with the ports of `flynn-host`.
async fn retire_discoverd_app(context: &Context, deployment: &Deployment, mut app: App) -> Result<(), Interrupted> {
    if app.meta.remove(app_meta::CRITICAL).is_some() {
        context.controller.set_app_meta(&app.id, &app.meta).await.map_err(Interrupted::Controller)?;
    }
    let event = DeploymentEvent { error: DISCOVERD_NOTICE.to_owned(), ..DeploymentEvent::default() };
    queries::report_progress(&context.pool, deployment, event.into()).await.map_err(Interrupted::Database)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deploy::tests::{ONE_BY_ONE, plan};

    #[test]
    fn an_impossible_database_deployment_fails_before_any_change() {
        let postgres = || Some(Database { kind: "postgres".into(), service: "postgres".into() });
        let running = plan(ONE_BY_ONE, &[("postgres", 3), ("web", 2)]);
        let without = Plan { types: ["web".to_owned()].into(), ..running.clone() };
        let refused = |plan: &Plan, database, discovery| with_database(plan.clone(), database, discovery).unwrap_err();
        assert_eq!(refused(&running, None, true), "unable to determine sirenia process type");
        assert_eq!(refused(&without, postgres(), true), "sirenia process type not present in new release");
        assert!(refused(&running, postgres(), false).contains("DISCOVERD"));
        assert_eq!(with_database(running, postgres(), true).unwrap().database, postgres());
        let dormant = plan(ONE_BY_ONE, &[("web", 2)]);
        assert_eq!(with_database(dormant.clone(), postgres(), true).unwrap(), dormant, "a count of 0");
    }
}
