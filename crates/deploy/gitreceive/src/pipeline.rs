//! The steps from source code to a running app: build, create the release, run its release command, deploy.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_controller_client::{Client, front_page};
use flynn_next_release::{self as next_release, RELEASE_PHASE, WEB, process_type_checks};
use flynn_tasks::blocking;
use flynn_types::controller::{App, NewJob, ProcessType, Processes, Release, release_meta};
use flynn_types::host::metadata;
use flynn_types::id::AppId;
use flynn_types::init::FAIL_IF_STOPPED;
use flynn_types::preview;
use flynn_types::router::Route;
use flynn_types::source::{Build, BuildState, Source, SourceKind};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::app_settings::BuildSettings;
use crate::build::job_callback_api::Report;
use crate::build::run_job::BuildContext;
use crate::build::source_scan::{ScanError, SourceScan};
use crate::build::stack_images::Stack;
use crate::build::{choose_builder, dockerfile, log_store, reporter, slug, source_tar};
use crate::config::Config;
use crate::deploy::app_json::AppJson;
use crate::deploy::{rollout, secrets, volume_checks};
use crate::deploy_request::DeployRequest;
use crate::error::{ReceiveError, controller_error};
use crate::one_off_job::{self, JobError, Timeout};
use crate::progress_output::Output;
use crate::time_limit::TimeLimit;

/// Builds, deploys and stores the log. `cancelled` stops the build, but not the deployment.
pub async fn receive(
    config: &Config,
    request: &DeployRequest,
    out: &Output,
    cancelled: &CancellationToken,
) -> Result<(), ReceiveError> {
    let work = Box::pin(run(config, request, out, cancelled));
    match config.controller.create_build(&request.app, &Source { kind: SourceKind::Push, ..Source::default() }).await {
        Ok(build) => reporter::report_while(&config.controller, &build.id, out, cancelled, work).await,
        // A controller of an earlier version records no builds.
        Err(_) => work.await,
    }
}

/// Like [`receive`], for a build that the controller knows already.
pub(crate) async fn run(
    config: &Config,
    request: &DeployRequest,
    out: &Output,
    cancelled: &CancellationToken,
) -> Result<(), ReceiveError> {
    out.note_commit(&request.revision, &request.message);
    let app = config.controller.app(&request.app).await.map_err(controller_error("find the app"))?;
    let app = app.ok_or_else(|| ReceiveError::UnknownApp(request.app.clone()))?;
    if flynn_catalogue::Component::is_component(&app) {
        return Err(ReceiveError::Component(app.name));
    }

    let mut received = build_and_deploy(config, &app, request, out, cancelled).await;
    // The exit status of a job that a restore has stopped would send people looking for a fault in their code.
    let has_failed_job = matches!(received, Err(ReceiveError::Build(_) | ReceiveError::ReleasePhase(_)));
    if has_failed_job && matches!(config.controller.app(&app.id).await, Ok(Some(app)) if app.is_half_restored()) {
        received = Err(ReceiveError::StoppedByRestore);
    }

    let mut text = out.transcript();
    if let Err(err) = &received {
        text.extend_from_slice(format!("ERROR: {}\n", flynn_types::error::with_causes(err)).as_bytes());
    }
    log_store::save(&config.blobstore, &AppId::new(&app.id), &request.revision, received.is_ok(), text).await;
    received
}

async fn build_and_deploy(
    config: &Config,
    app: &App,
    request: &DeployRequest,
    out: &Output,
    cancelled: &CancellationToken,
) -> Result<(), ReceiveError> {
    let controller = &config.controller;
    // A build compiles variables in, so it needs those that a running deployment is setting.
    let waited = cancelled.run_until_cancelled(rollout::wait_for_other_deployments(controller, app, out)).await;
    waited.ok_or(ReceiveError::Cancelled)??;

    let previous = controller.app_release(&app.id).await.map_err(controller_error("find the app's release"))?;
    let stack = config.stacks.for_release(previous.as_ref())?;
    let (start, limit) = (Instant::now(), TimeLimit::start(controller, &app.id).await?);
    out.print_line(&format!("-----> Building {}...", app.name));
    out.waits_for("the code to be unpacked");
    let earlier_builds = controller.builds(&app.id).await.ok();
    let mut request = request.clone();
    let settings = request.build_settings(app);
    if settings != BuildSettings::default() {
        request.complete_source().await?;
    }

    let is_preview = app.meta.contains_key(preview::PARENT);
    if is_preview {
        request.changes.env.insert(preview::COMMIT_VARIABLE.to_owned(), request.revision.clone());
    }

    let is_from_git = request.changes.meta.contains_key(release_meta::GIT);
    let mut scan = SourceScan::of(&request.source, &settings, is_from_git).await?;
    let app_json = AppJson::parse(scan.app_json.take(), out);
    let app_json = if is_preview { app_json.map(AppJson::for_preview) } else { app_json };
    let is_first = is_first_push(controller, app, previous.as_ref()).await?;
    let setup = app_json.as_ref().filter(|_| is_first);
    if let Some(setup) = setup {
        out.waits_for("the add-ons of app.json");
        let env = next_release::env(previous.as_ref(), &request.changes);
        request
            .changes
            .env
            .extend(setup.set_up(controller, &app.id, &env, out).await.map_err(controller_error("apply app.json"))?);
    }

    out.waits_for("the build to be prepared");
    let config = &config.for_build_of(app);
    let context = BuildContext { config, app, previous: previous.as_ref(), request: &request, out };
    let stopped = cancelled.child_token();
    let (Report { result, secrets }, artifacts) =
        limit.enforce(&stopped, build(context, scan, stack, &stopped)).await?;
    let built = start.elapsed();

    out.print_line("-----> Creating release...");
    out.waits_for("the controller");
    // The app's environment or limits may have changed during the build.
    rollout::wait_for_other_deployments(controller, app, out).await?;
    check_not_overtaken(controller, app, earlier_builds.as_deref()).await?;

    let previous = controller.app_release(&app.id).await.map_err(controller_error("find the app's release"))?;
    let mut next = next_release::next(app, previous.as_ref(), &request.changes, stack.name, &result, artifacts);
    for message in secrets::generate(&secrets, previous.as_ref(), &mut next) {
        out.print_line(&message);
    }
    let running = rollout::counts(controller, app, previous.as_ref()).await?;
    for warning in process_type_checks::check_removed(running.as_ref().unwrap_or(&Processes::new()), &next)? {
        out.print_line(&warning);
    }
    if let Some(route) = main_route(controller, app).await {
        next_release::set_health_host(&mut next, &route.domain);
    }
    if let Some(app_json) = &app_json {
        app_json.record_cron(&mut next);
    }
    for warning in volume_checks::warnings(controller, app, &request, &next, result.kind).await {
        out.print_line(&warning);
    }

    let next = controller.create_release(&next).await.map_err(controller_error("create the release"))?;
    out.note_release(&next.id);
    let mut initial = Processes::from_iter(next.processes.contains_key(WEB).then(|| (WEB.to_owned(), 1)));
    initial.extend(setup.map(|setup| setup.counts(&next, out)).unwrap_or_default());

    let deployed = async {
        if let Some(command) = next.processes.get(RELEASE_PHASE) {
            run_release_command(config, app, &next, command, limit, out).await?;
            check_not_overtaken(controller, app, earlier_builds.as_deref()).await?;
        }
        Ok(rollout::deploy(controller, app, running.is_none().then_some(&initial), &next, out, cancelled).await?)
    };
    if let Err(err) = deployed.await {
        // A lost connection says nothing about the release. The push's own error matters more than a failure to record it.
        if !matches!(err, ReceiveError::Deploy(rollout::DeployError::Controller { .. })) {
            let _ = controller.mark_release_failed(&app.id, &next.id).await;
        }
        return Err(err);
    }
    if let Some(script) = setup.and_then(AppJson::postdeploy) {
        run_postdeploy(controller, app, &next, script, limit, out).await;
    }
    if let Some(app_json) = &app_json
        && let Err(err) = app_json.apply_cron(controller, &app.id, &next, out).await
    {
        out.print_line(&format!(" !     app.json: the schedules are not up to date: {err}"));
    }

    let can_run = result.process_types.keys().any(|kind| kind != RELEASE_PHASE);
    out.print_line(if can_run { "=====> Application deployed" } else { "=====> Release created" });
    let times = format!("build {}, deployment {}", seconds(built), seconds(start.elapsed() - built));
    let running = running.unwrap_or(initial);
    let serves_web = next.processes.contains_key(WEB) && running.get(WEB).is_some_and(|count| *count > 0);
    match if serves_web { app_url(controller, app).await } else { None } {
        Some(url) => out.print_line(&format!("       {url} ({times})")),
        None => out.print_line(&format!("       {times}")),
    }
    let is_scheduled = |kind: &str| app_json.as_ref().is_some_and(|app_json| app_json.is_scheduled(kind));
    for hint in process_type_checks::idle_hints(&running, &next, is_scheduled) {
        out.print_line(&hint);
    }
    Ok(())
}

/// Fails if a build that began after this one has created its release. The push lock usually prevents that, but a receiver
/// that is being replaced loses its locks while it finishes its pushes.
pub(crate) async fn check_not_overtaken(
    controller: &Client,
    app: &App,
    earlier_builds: Option<&[Build]>,
) -> Result<(), ReceiveError> {
    // A controller of an earlier version records no builds.
    let Some(earlier_builds) = earlier_builds else { return Ok(()) };

    let mut builds = controller.builds(&app.id).await.unwrap_or_default();
    builds.retain(|build| earlier_builds.iter().all(|earlier| earlier.id != build.id));
    builds.retain(|build| matches!(build.state, BuildState::Running | BuildState::Succeeded));
    if builds.iter().any(|build| !build.release.is_empty()) {
        return Err(ReceiveError::Overtaken);
    }
    Ok(())
}

/// A push whose web job did not start does not count, although its release stays.
async fn is_first_push(controller: &Client, app: &App, previous: Option<&Release>) -> Result<bool, ReceiveError> {
    match previous.filter(|release| !release.artifact_ids.is_empty()) {
        Some(release) => {
            Ok(release.processes.contains_key(WEB) && rollout::counts(controller, app, previous).await?.is_none())
        }
        None => Ok(true),
    }
}

/// The release is serving by now, so a failure cannot refuse the push.
async fn run_postdeploy(
    controller: &Client,
    app: &App,
    release: &Release,
    script: &str,
    limit: TimeLimit,
    out: &Output,
) {
    out.print_line("-----> app.json: running the postdeploy script...");
    let args = release.command(&["sh", "-c", script].map(str::to_owned));
    let job = NewJob { release_id: release.id.clone(), release_env: true, args, ..NewJob::default() };
    let problem =
        match one_off_job::run(controller, &app.id, &job, "the postdeploy script", Timeout::At(limit.deadline), out)
            .await
        {
            Ok(0) => return,
            Ok(status) => format!("exit status {status}"),
            Err(err) => flynn_types::error::with_causes(&err),
        };
    out.print_line(&format!(" !     app.json: the postdeploy script failed ({problem}): repeat it with `flynn run`"));
}

/// Builds the folder that the app's settings select. Also returns the artifact ids for the release.
async fn build(
    context: BuildContext<'_>,
    scan: SourceScan,
    stack: &Stack,
    cancelled: &CancellationToken,
) -> Result<(Report, Vec<String>), ReceiveError> {
    let settings = context.request.build_settings(context.app);
    let mut request = context.request.clone();
    for warning in &scan.warnings {
        context.out.print_line(warning);
    }
    let is_subfolder = !settings.folder.as_os_str().is_empty();
    let folder_tar = is_subfolder.then(tempfile::NamedTempFile::new).transpose().map_err(ScanError::Read)?;
    if let Some(folder_tar) = &folder_tar {
        context.out.print_line(&format!("-----> Using the folder {}", settings.folder.display()));
        let to = folder_tar.path().to_owned();
        let source = std::mem::replace(&mut request.source, to.clone());
        let extracted = blocking(move || source_tar::extract_folder(&source, &settings.folder, &to)).await;
        extracted.flatten().map_err(ScanError::Read)?;
    }
    let env = next_release::env(context.previous, &request.changes);
    let has_procfile = scan.has_procfile;
    let dockerfile = choose_builder::dockerfile(scan, context.previous, &env)?;
    if dockerfile.is_some() {
        if has_procfile {
            context.out.print_line(
                " !     A build with a Dockerfile ignores the Procfile, also its `release` line.\n \
                 !     Add further process types with `flynn release update`.",
            );
        }
        request.complete_source().await?;
    }

    let context = BuildContext { request: &request, ..context };
    match dockerfile {
        Some(source) => dockerfile::build(&context, source, env, cancelled).await,
        None => cancelled.run_until_cancelled(slug::build(&context, stack)).await.ok_or(ReceiveError::Cancelled)?,
    }
}

fn seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}

/// Runs the release phase, such as database migrations, before the deployment.
async fn run_release_command(
    config: &Config,
    app: &App,
    release: &Release,
    process: &ProcessType,
    limit: TimeLimit,
    out: &Output,
) -> Result<(), ReceiveError> {
    out.print_line("-----> Running the release command...");

    // Otherwise `flynn kill` of a migration that hangs would deploy the code that needs the migration.
    let mut env = process.env.clone();
    env.insert(FAIL_IF_STOPPED.to_owned(), "true".to_owned());

    let job = NewJob {
        release_id: release.id.clone(),
        release_env: true,
        args: process.args.clone(),
        env,
        meta: BTreeMap::from([(metadata::TYPE.to_owned(), RELEASE_PHASE.to_owned())]),
        resources: process.resources.clone(),
        ..NewJob::default()
    };
    match one_off_job::run(&config.controller, &app.id, &job, "the release command", Timeout::At(limit.deadline), out)
        .await
    {
        Ok(0) => Ok(()),
        Ok(status) => Err(ReceiveError::ReleasePhase(status)),
        Err(JobError::Overdue) => Err(limit.error()),
        Err(err) => Err(ReceiveError::Job(err)),
    }
}

/// Returns the app's public URL.
async fn app_url(controller: &Client, app: &App) -> Option<String> {
    let route = main_route(controller, app).await?;
    let encrypted = route.certificate.is_some() || !route.tls_cert.is_empty();
    Some(format!("{}://{}{}", if encrypted { "https" } else { "http" }, route.domain, route.path))
}

async fn main_route(controller: &Client, app: &App) -> Option<Route> {
    let policies = controller.app_route_policies(&app.id).await.ok()?;
    let routes = controller.app_routes(&app.id).await.ok()?;
    front_page(&routes, &policies).cloned()
}
