//! The background task that samples the load, and asks the policy about each process type.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use flynn_background::{Lock, Outcome, Task};
use flynn_core::ApiState;
use flynn_store::{Error, HasUuid as _, Result};

use crate::figures::Collector;
use crate::policy::{self, Figures, History};
use crate::resize::{resize, scalable_release};
use crate::table::{self, Subject};

/// How soon a controller notices the first rule, or takes over from one that has died.
const STANDBY_INTERVAL: Duration = Duration::from_secs(15);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

pub fn task(api: &ApiState) -> Task {
    Task::new("autoscaler", STANDBY_INTERVAL, api.clone(), pass)
        .retry_after(SAMPLE_INTERVAL)
        .recovered_after(STANDBY_INTERVAL)
        .woken_by(&api.wakeups.autoscaler)
}

async fn pass(api: ApiState) -> Result<Outcome> {
    // The lock costs a connection, which a cluster without rules should not pay for.
    if table::subjects(&mut *api.sql().await?).await?.is_empty() {
        return Ok(Outcome::Done);
    }
    Lock::new("flynn", "autoscaler").run(&api.pool, follow_load(&api)).await
}

/// Runs until no app has a rule.
async fn follow_load(api: &ApiState) -> Result<()> {
    let started_at = Instant::now();
    let mut collector = Collector::default();
    let mut histories = BTreeMap::new();
    loop {
        let subjects = table::subjects(&mut *api.sql().await?).await?;
        if subjects.is_empty() {
            return Ok(());
        }
        collector.refresh(api, &subjects).await;

        let mut earlier = std::mem::take(&mut histories);
        for subject in &subjects {
            // The needs under another rule say nothing about this one.
            let key = (subject.app.id.clone(), subject.kind.clone(), subject.rule.to_string());
            let mut history = earlier.remove(&key).unwrap_or_default();
            review(api, subject, &mut history, &collector.figures(subject), started_at.elapsed()).await?;
            histories.insert(key, history);
        }
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
}

async fn review(
    api: &ApiState,
    subject: &Subject,
    history: &mut History,
    figures: &Figures,
    now: Duration,
) -> Result<()> {
    let mut problem = match subject.count {
        0 => match scalable_release(&mut *api.sql().await?, &subject.app, &subject.kind).await {
            Err(Error::Api(refusal)) => refusal.message,
            _ => format!("it is stopped: `flynn scale {}={}` starts it", subject.kind, subject.rule.min),
        },
        _ => policy::missing_figure(&subject.rule, figures).unwrap_or_default().to_owned(),
    };

    if let Some(decision) = policy::decide(&subject.rule, history, figures, subject.count, now) {
        match resize(api, subject, &decision).await {
            Err(Error::Api(refusal)) => problem = refusal.message,
            // The app was deleted.
            Err(Error::NotFound) => return Ok(()),
            other => other?,
        }
    }

    if problem != subject.problem {
        table::set_problem(&mut *api.sql().await?, subject.app.uuid()?, &subject.kind, &problem).await?;
    }
    Ok(())
}
