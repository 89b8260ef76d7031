//! Which way a deployment goes, by its strategy.

use flynn_types::controller::{App, DeploymentEvent, Strategy, app_meta};

use super::driver::Paused;
use super::next::{Plan, Release, Rollout};
use super::peers::Database;
use super::store::{self, Deployment};
use crate::Context;

/// The app that is discovery in clusters of the Go implementation.
const DISCOVERY: &str = "discoverd";
const DISCOVERY_IS_PART: &str =
    "discovery is part of flynn-host in this cluster, and is updated with it: no job of this app is needed";

/// What a deployment is to do, or why it cannot.
pub(super) async fn plan(context: &Context, deployment: &Deployment) -> Result<Result<Plan, String>, Paused> {
    let mut plan = match by_strategy(context, deployment).await? {
        Ok(plan) if plan.database.is_none() => plan,
        other => return Ok(other),
    };
    let types = async |release| store::omni_types_with_volumes(&context.pool, release).await.map_err(Paused::Database);
    let old = types(deployment.old_release).await?;
    if !old.is_empty() {
        plan.rolling = &old & &types(Some(deployment.new_release)).await?;
    }
    if old.difference(&plan.rolling).any(|kind| plan.types.contains(kind)) {
        // The type is no longer omni. Started beside its old jobs, a new one would get an empty volume.
        plan.rollout = Rollout::Stepwise { first: Release::Old, batch: 1 };
    }
    Ok(Ok(plan))
}

async fn by_strategy(context: &Context, deployment: &Deployment) -> Result<Result<Plan, String>, Paused> {
    let stepwise = |first, batch| deployment.plan(Rollout::Stepwise { first, batch });
    Ok(match deployment.strategy() {
        Some(Strategy::AllAtOnce) => Ok(deployment.plan(Rollout::AllAtOnce)),
        Some(Strategy::OneByOne) => Ok(stepwise(Release::New, 1)),
        Some(Strategy::OneDownOneUp) => Ok(stepwise(Release::Old, 1)),
        Some(Strategy::InBatches) => match deployment.batch_size {
            Some(size) => Ok(stepwise(Release::New, i64::from(size))),
            None => {
                let hosts = context.controller.host_count().await;
                let hosts = hosts.inspect_err(|err| tracing::warn!(%err, "the hosts are not known: one job at a time"));
                Ok(stepwise(Release::New, i64::try_from(hosts.unwrap_or(1)).unwrap_or(1)))
            }
        },
        Some(Strategy::Sirenia) => {
            let database = store::database(&context.pool, deployment).await.map_err(Paused::Database)?;
            of_database(stepwise(Release::New, 1), database, context.discovery.is_some())
        }
        Some(Strategy::DiscoverdMeta) => {
            let app = deployment.app.to_string();
            match context.controller.app(&app).await.map_err(Paused::Controller)? {
                Some(app) if is_discovery(&app) => {
                    retire(context, deployment, app).await?;
                    Ok(Plan { types: Default::default(), ..deployment.plan(Rollout::AllAtOnce) })
                }
                // What the strategy waits for is written by new discoverds only. That a job is up, its service tells.
                _ => Ok(stepwise(Release::New, 1)),
            }
        }
        None => Err(format!("deployment: unknown strategy {:?}", deployment.strategy)),
    })
}

/// `plan` with the peers of the database apart, if it runs at all.
fn of_database(plan: Plan, database: Option<Database>, has_discovery: bool) -> Result<Plan, String> {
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
    app.name == DISCOVERY && app.is_system()
}

/// A restored cluster still has the app: its jobs would want the ports of `flynn-host`. As long as it is critical, the
/// scheduler would keep them.
async fn retire(context: &Context, deployment: &Deployment, mut app: App) -> Result<(), Paused> {
    if app.meta.remove(app_meta::CRITICAL).is_some() {
        context.controller.set_app_meta(&app.id, &app.meta).await.map_err(Paused::Controller)?;
    }
    let event = DeploymentEvent { error: DISCOVERY_IS_PART.to_owned(), ..DeploymentEvent::default() };
    store::tell(&context.pool, deployment, event).await.map_err(Paused::Database)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deploy::tests::{ONE_BY_ONE, plan};

    #[test]
    fn a_deployment_of_a_database_that_cannot_be_says_why_before_anything_is_done() {
        let known = || Some(Database { kind: "postgres".into(), service: "postgres".into() });
        let running = plan(ONE_BY_ONE, &[("postgres", 3), ("web", 2)]);
        let without = Plan { types: ["web".to_owned()].into(), ..running.clone() };
        let refused = |plan: &Plan, database, discovery| of_database(plan.clone(), database, discovery).unwrap_err();
        assert_eq!(refused(&running, None, true), "unable to determine sirenia process type");
        assert_eq!(refused(&without, known(), true), "sirenia process type not present in new release");
        assert!(refused(&running, known(), false).contains("DISCOVERD"));
        assert_eq!(of_database(running, known(), true).unwrap().database, known());
        let dormant = plan(ONE_BY_ONE, &[("web", 2)]);
        assert_eq!(of_database(dormant.clone(), known(), true).unwrap(), dormant, "a count of 0");
    }
}
