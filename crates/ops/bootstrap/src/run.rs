//! Runs the steps in order and records their outcomes.

use std::sync::Arc;

use flynn_backup::BackupFile;
use serde_json::Value;

use crate::action::{Action, Outcome};
use crate::cluster::InitialHosts;
use crate::context::{Context, EnvLookup, Recorder};
use crate::domain::ClusterDomain;
use crate::error::{Error, Result, ResultExt as _, error_chain, failure};
use crate::manifest::Manifest;
use crate::options::Options;
use crate::report::Report;
use crate::restore_plan::RestorePlan;
use crate::state::State;
use crate::step::Step;
use crate::template::Renderer;
use crate::{backup, download, restore_images};

/// A step with this action generates the controller's key if it sets `controller_key`.
const KEY_ACTION: &str = "gen-random";
const AFTER_RESTORE: &str = "This cluster now sends its backups and logs to the destination of the old one. Type `flynn backup run`. \
    If this is a rehearsal, type `flynn backup configure --destination none` instead.";

/// Owns everything that outlives a step.
struct Runner {
    options: Options,
    cluster: InitialHosts,
    state: State,
    report: Report,
    /// The id of the step that generated the controller's key.
    key_step: Option<String>,
    backup: Option<BackupFile>,
    restore_plan: Option<RestorePlan>,
    var: Arc<EnvLookup>,
}

/// Runs the manifest's steps, or resumes an interrupted run.
///
/// # Errors
/// Fails if a step fails. Its progress is saved, and the next run resumes there.
pub async fn bootstrap(
    manifest: Manifest,
    options: Options,
    mut report: Report,
    var: impl Fn(&str) -> Option<String> + Send + Sync + 'static,
) -> Result<(), Error> {
    Options::check_min_hosts(options.min_hosts)?;
    let state = State::open(&options.state)?;
    let (backup, restore_plan) = Box::pin(download::open_backup(&options, &state, &mut report)).await?;
    let mut manifest = match (&options.steps, &backup) {
        (Some(ids), None) => manifest.only(ids)?,
        _ => manifest,
    };
    let online = Step { id: "online-hosts".into(), action: "check".into(), fields: serde_json::Map::new() };
    report.start(&online);
    let cluster =
        InitialHosts::wait_for_hosts(&options).await.inspect_err(|err| report.error(&online, &error_chain(err)))?;

    let first_ip = cluster.hosts.first().map_or("", |host| host.ip.as_str());
    let domain = ClusterDomain::choose(&state, backup.as_ref(), &var, first_ip)?;
    let chosen = domain.clone();
    let var = Arc::new(move |name: &str| chosen.variable(name).or_else(|| var(name)));

    let mut runner = Runner { options, cluster, state, report, key_step: None, backup, restore_plan, var };
    runner.refuse_a_foreign_cluster().await.inspect_err(|err| runner.report.error(&online, &error_chain(err)))?;
    match &runner.backup {
        Some(backup) => {
            restore_images::download(backup, &manifest.steps, &runner.cluster, &mut runner.report).await?;
            backup::prepare_restore(backup, &mut runner.state, &mut manifest.steps)?;
        }
        None => {
            backup::refuse_unfinished_restore(&runner.state)?;
            manifest.use_newest_postgres();
        }
    }
    if let Some(plan) = &runner.restore_plan {
        runner.state.save_plan(download::PLAN_STEP, &plan.point)?;
    }
    domain.save(&mut runner.state)?;

    let mut steps = manifest.steps.into_iter().peekable();
    while let Some(step) = steps.next() {
        // Before the last step, because scripts take the last line of the output for the client's command.
        if steps.peek().is_none()
            && let Ok(policy) = flynn_membership::Policy::read(&runner.cluster.discoverd).await
        {
            runner.report.plain(&policy.describe());
        }
        if let Some(notice) = domain.notice().filter(|_| steps.peek().is_none()) {
            runner.report.plain(&notice);
        }
        if steps.peek().is_none() && runner.options.bucket.is_some() {
            runner.report.plain(AFTER_RESTORE);
        }
        runner.run_step(&step).await.inspect_err(|err| runner.report.error(&step, &error_chain(err)))?;
    }
    Ok(())
}

impl Runner {
    async fn run_step(&mut self, step: &Step) -> Result<()> {
        self.report.start(step);
        let mut fields = step.fields.clone();
        let ips = self.cluster.ips();
        let var = Arc::clone(&self.var);
        let var = move |name: &str| var(name);
        Renderer::new(self.state.all_outputs(), &ips, self.options.singleton, var).fields(&mut fields);
        if step.action == KEY_ACTION && fields.get("controller_key") == Some(&Value::Bool(true)) {
            self.key_step = Some(step.id.clone());
        }
        let action = Action::parse(&step.action, Value::Object(fields))?;
        let mut context = Context {
            options: &self.options,
            cluster: &self.cluster,
            backup: self.backup.as_ref(),
            restore_plan: self.restore_plan.as_ref(),
            env: &*self.var,
            key_step: self.key_step.as_deref().unwrap_or("controller-key"),
            recorder: Recorder::new(step, &mut self.state, &mut self.report),
        };
        let Outcome { data, summary, secret } = action.run(&mut context).await?;
        self.state.finish(&step.id, data.clone())?;
        let hidden = secret && !self.options.show_secrets;
        self.report.done(step, (!hidden).then_some(&data), summary.as_deref());
        Ok(())
    }

    /// A cluster that another bootstrap made would be broken by a second set of secrets.
    async fn refuse_a_foreign_cluster(&self) -> Result<()> {
        if !self.state.is_new() {
            return Ok(());
        }
        let meta = self.cluster.discoverd.meta("postgres").await;
        let exists = match meta {
            Ok(meta) => meta.is_some_and(|meta| meta.data.is_some()),
            Err(err) if err.is_not_found() => false,
            Err(err) => {
                return Err(err).with_context(|| "ask discovery whether there is a cluster already".into());
            }
        };
        if !exists {
            return Ok(());
        }
        let path = self.options.state.display();
        Err(failure(format!(
            "these hosts are a cluster already, and {path} has no record of it: bootstrap on the original machine, or pass its state file"
        )))
    }
}
