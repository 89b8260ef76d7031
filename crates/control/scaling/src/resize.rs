//! Carries out a decision of the policy, as far as the app's quota and its other work allow.

use flynn_core::app_data::AppData;
use flynn_core::quota::{self, Demand};
use flynn_core::{ApiState, formations, operations};
use flynn_next_release::{BUILDER, RELEASE_PHASE};
use flynn_store::{self as store, Change, HasUuid as _, ReleaseUuid, Result, invalid};
use flynn_types::access::AuditEntry;
use flynn_types::controller::{App, Processes, Release};
use flynn_types::scaling::ScalingSettings;
use sqlx::PgConnection;

use crate::policy::Decision;
use crate::table::{self, Subject};

/// The name in the timeline and the audit log.
const AUTHOR: &str = "autoscaler";
/// These only hold the release command and the limits of builds.
const TYPES_WITHOUT_JOBS: [&str; 2] = [RELEASE_PHASE, BUILDER];

/// Returns the app's current release, or fails if the jobs of this type cannot simply be multiplied.
pub(crate) async fn scalable_release(sql: &mut PgConnection, app: &App, kind: &str) -> Result<Release> {
    let release = store::release::current_of(sql, app).await?.unwrap_or_default();
    let release = AppData::of(sql, app).await?.add_to(release);

    let problem = match release.processes.get(kind).filter(|_| !TYPES_WITHOUT_JOBS.contains(&kind)) {
        None => format!("{} has no process type {kind} with jobs: `flynn scale` lists its types", app.name),
        Some(process) if process.omni => format!("{kind} cannot scale by itself, because it runs on every host"),
        Some(process) if process.volumes.iter().any(|volume| !volume.delete_on_stop) => {
            format!("{kind} cannot scale by itself, because each new job would get an empty volume")
        }
        Some(_) => return Ok(release),
    };
    Err(invalid("", problem))
}

/// Does nothing if the count or the rule has changed since the decision. Fails with the reason if not even one job can be added.
pub(crate) async fn resize(api: &ApiState, subject: &Subject, decision: &Decision) -> Result<()> {
    let kind = &subject.kind;
    let mut change = api.change().await?;
    let app = store::app::lock(change.sql(), &subject.app.id).await?;
    operations::check_scalable(change.sql(), &app.id).await?;
    let mut release = scalable_release(change.sql(), &app, kind).await?;

    let rules = ScalingSettings::of(&app.meta).autoscale;
    let deployment_id = store::deployment::unfinished(change.sql(), app.uuid()?).await?;
    let (counts, must_wait) = if let Some(id) = deployment_id {
        let deployment = store::deployment::get(change.sql(), id).await?;
        release = store::release::get(change.sql(), ReleaseUuid::parse(&deployment.new_release_id)?).await?;
        (deployment.processes, decision.count < subject.count || app.release_id == release.id)
    } else {
        let autoscaled: Vec<_> = rules.keys().map(String::as_str).collect();
        let counts = store::formation::current_counts(change.sql(), &app).await?.unwrap_or_default();
        (counts, table::is_scaling_others(change.sql(), &app, &autoscaled).await?)
    };
    if must_wait || table::count_of(&counts, kind) != subject.count || rules.get(kind) != Some(&subject.rule) {
        return Ok(());
    }

    let desired = i64::from(decision.count).min(api.config.max_jobs_per_process_type);
    let count = within_quota(change.sql(), &app, &release, subject, desired).await?;
    if count == i64::from(subject.count) {
        return Ok(());
    }
    match deployment_id {
        Some(id) => store::deployment::set_count(change.sql(), id, kind, count).await?,
        None => drop(formations::put_back(&mut change, &app, &release, [(kind.clone(), count)].into(), None).await?),
    }

    let limit = if count < desired { "; the team's quota allows no more" } else { "" };
    record(&mut change, &app, format!("Scale {kind} from {} to {count}: {}{limit}", subject.count, decision.reason))
        .await?;
    change.commit().await
}

/// Returns the highest count up to `desired` for which the team has room.
async fn within_quota(
    sql: &mut PgConnection,
    app: &App,
    release: &Release,
    subject: &Subject,
    desired: i64,
) -> Result<i64> {
    let current = i64::from(subject.count);
    if desired <= current {
        return Ok(desired);
    }

    let team = store::access::get(sql, app.uuid()?).await?.team;
    store::team::lock(sql, &team).await?;
    let limits = store::team::quota(sql, &team).await?;
    let usage = Demand::of_usage(store::team::usage(sql, &team).await?);

    // The usage lacks the jobs that were added to a deployment, and that its worker has not asked for yet.
    let formations = store::formation::of_app(sql, app.uuid()?).await?;
    let counted: i64 = formations.iter().filter_map(|formation| formation.processes.get(&subject.kind)).sum();

    for count in current + 1..=desired {
        let added = Processes::from([(subject.kind.clone(), count - counted.min(current))]);
        if let Err(refusal) = quota::compare(&team, limits, usage, Demand::of_formation(release, &added)) {
            return if count - 1 > current { Ok(count - 1) } else { Err(refusal) };
        }
    }
    Ok(desired)
}

async fn record(change: &mut Change, app: &App, description: String) -> Result<()> {
    change.log(&app.id, format!("{AUTHOR}: {description}"));

    let team = store::access::get(change.sql(), app.uuid()?).await?.team;
    let entry =
        AuditEntry { actor: AUTHOR.to_owned(), app: app.name.clone(), team, description, ..AuditEntry::default() };
    store::audit::insert(change.sql(), &entry, Some(app.uuid()?)).await
}
