//! `flynn scale`

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

use chrono::Local;
use flynn_controller_client::Client;
use flynn_http_client::{Follow, Followed};
use flynn_types::controller::{
    Event, EventType, Formation, Job, JobState, Processes, Release, ScaleRequest, ScaleRequestEvent, ScaleRequestState,
    Tags, Volume,
};

use super::ps;
use crate::context::Context;
use crate::failure::Failure;
use crate::status_line::Activity;
use crate::usage::Arguments;
use crate::{deploy, output};

pub(super) const HELP: &str = "usage: flynn scale [-n] [-r <id>] [-a] [--json] [--timeout <seconds>] [<type>=<spec>...]

Show and change how many jobs of an app run

Changes are waited for. When jobs keep crashing, or no host can take them, the command
fails with the reason, and the cluster keeps trying.

A <spec> is a number of jobs, and tags that their hosts must have:
`flynn scale web=3 worker=1,disk=ssd`.

Options:
  -n, --no-wait            do not wait until the jobs run
  -r, --release=<id>       of this release instead of the current one
  -a, --all                show the jobs of all releases
  --json                   show it as JSON
  --timeout=<seconds>      wait this long for progress; the app's deploy timeout by default
";

const WARNING_INTERVAL: Duration = Duration::from_secs(2);

/// Scales for another command, and waits.
pub(super) async fn to(controller: &Client, app: &str, release: &Release, counts: Processes) -> Result<(), Failure> {
    let request = request(app, release.id.clone(), counts, Tags::new());
    scale_and_wait(controller, &request, default_timeout(controller, app).await?).await
}

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let specs = arguments.values("<type>=<spec>");
    let all = arguments.has("--all");
    let requested = arguments.value("--release");
    if all && !specs.is_empty() {
        return Err(Failure::new("ERROR: Can't use --all when scaling"));
    }
    if all && requested.is_some() {
        return Err(Failure::new("ERROR: Can't use --all in combination with --release"));
    }
    let (processes, tags) = parse(&specs)?;
    let app = context.app()?;
    let controller = context.controller().await?;
    if all {
        return show_all(&controller, app, arguments.has("--json")).await;
    }

    // A running deployment would replace the release, and with it the new counts. The deployment of a system app may itself be
    // waiting for the jobs that an operator starts.
    let may_wait = requested.is_none() && !specs.is_empty() && !arguments.has("--no-wait");
    if may_wait && controller.app(app).await?.is_some_and(|app| !app.is_system()) {
        deploy::wait_until_idle(&controller, app).await?;
    }
    let release = match requested {
        Some(id) => controller.release(id).await?,
        None => controller.app_release(app).await?,
    };
    let release = release.ok_or_else(|| match requested {
        Some(_) => Failure::new("controller: resource not found"),
        None => Failure::new("No app release, specify a release with --release"),
    })?;
    if specs.is_empty() {
        let formation = controller.counts(app, &release.id).await?;
        return show(&release, formation, arguments.has("--json"));
    }
    let unknown = processes.keys().filter(|kind| !release.processes.contains_key(*kind));
    let unknown: Vec<_> = unknown.map(|kind| format!("{kind:?}")).collect();
    if !unknown.is_empty() {
        let types: Vec<_> = release.processes.keys().map(String::as_str).collect();
        let failure = Failure::new(format!("ERROR: unknown process types: {}", unknown.join(", ")));
        return Err(failure.hint(format!("the release has {}", types.join(", "))));
    }
    if processes.get("release").is_some_and(|count| *count > 0) && release.meta.contains_key("slugrunner.stack") {
        return Err(Failure::new("ERROR: the release command runs once in each push: `flynn run release` runs it now"));
    }
    mention_empty_volumes(&controller, app, &release, &processes).await?;
    let request = request(app, release.id, processes.clone(), tags);
    if arguments.has("--no-wait") {
        return print_changes(&controller.scale(&request).await?);
    }

    for (kind, rule) in controller.scaling(app).await?.unwrap_or_default().settings.autoscale {
        if processes.get(&kind).is_some_and(|count| *count > 0) {
            output::message(&format!("{kind} goes on scaling with {rule}: `flynn autoscale off {kind}` ends that."));
        }
    }

    let limit = match arguments.value("--timeout") {
        Some(text) => text.parse().map_err(|_| Failure::new(format!("{text:?} is not a number of seconds")))?,
        None => default_timeout(&controller, app).await?,
    };
    scale_and_wait(&controller, &request, limit).await
}

/// People expect further jobs to see the files of the first one.
async fn mention_empty_volumes(
    controller: &Client,
    app: &str,
    release: &Release,
    counts: &Processes,
) -> Result<(), Failure> {
    for (kind, count) in counts.iter().filter(|(_, count)| **count > 1) {
        let Some(process) = release.processes.get(kind).filter(|process| !process.omni) else { continue };
        let Some(request) = process.volumes.iter().find(|volume| !volume.delete_on_stop) else { continue };

        // The volumes of system apps have no numbers.
        let owners: Vec<_> = controller.app_volumes(app).await?.iter().filter_map(Volume::owner).collect();
        if owners.contains(&format!("{kind}.1")) && !owners.contains(&format!("{kind}.{count}")) {
            output::message(&format!(
                "Each new {kind} job gets an empty volume at {}, and does not see the files of {kind}.1.",
                request.path
            ));
        }
    }
    Ok(())
}

pub(super) fn request(app: &str, release_id: String, processes: Processes, tags: Tags) -> ScaleRequest {
    ScaleRequest {
        id: String::new(),
        app_id: app.to_owned(),
        release_id,
        state: ScaleRequestState::Pending,
        old_processes: Processes::new(),
        new_processes: Some(processes),
        old_tags: Tags::new(),
        new_tags: Some(tags),
        created_at: None,
        updated_at: None,
    }
}

/// Prints the jobs' events. `limit` is the seconds to wait without progress.
pub(super) async fn scale_and_wait(controller: &Client, request: &ScaleRequest, limit: u64) -> Result<(), Failure> {
    let _activity = Activity::begin("Waiting for jobs to start or stop");
    let start = Instant::now();
    // Read before the request, so that no event is missed even if the connection breaks.
    let newest = controller.newest_event().await?;
    let created = controller.scale(request).await?;
    print_changes(&created)?;
    let query = format!("app_id={}&object_types=job,scale_request", created.app_id);
    wait_until_complete(controller, controller.events(&query, Some(newest)), &created, limit).await?;
    print_completion(start.elapsed())
}

fn print_completion(duration: Duration) -> Result<(), Failure> {
    output::print(&format!("\nscale completed in {}\n", go_duration(duration)))
}

/// Prints the scale requests that the cluster makes for an app, in the words of [`scale_and_wait`].
pub(super) struct ScaleReporter {
    query: String,
    newest_event: i64,
    pending: Vec<ScaleRequest>,
}

impl ScaleReporter {
    /// Reports the events after `newest_event`.
    pub(super) fn new(app_id: &str, newest_event: i64) -> Self {
        Self { query: format!("app_id={app_id}&object_types=job,scale_request"), newest_event, pending: Vec::new() }
    }

    pub(super) async fn print_new_events(&mut self, controller: &Client) -> Result<(), Failure> {
        // If the controller is restarting, the next call gets these events.
        for event in controller.events_since(&self.query, self.newest_event).await.unwrap_or_default() {
            self.newest_event = event.id;
            if event.object_type == Some(EventType::Job) {
                let Some(job) = deploy::data::<Job>(&event) else { continue };
                if self.pending.iter().any(|request| request.release_id == job.release_id) {
                    output::print_line(&line(&job))?;
                }
            } else if let Some(reported) = deploy::data::<ScaleRequestEvent>(&event) {
                self.print_request(reported.request)?;
            }
        }
        Ok(())
    }

    fn print_request(&mut self, request: ScaleRequest) -> Result<(), Failure> {
        let position = self.pending.iter().position(|pending| pending.id == request.id);
        match (position, request.state) {
            (None, ScaleRequestState::Pending) if changes_counts(&request) => {
                print_changes(&request)?;
                self.pending.push(request);
            }
            (Some(position), ScaleRequestState::Complete) => {
                self.pending.remove(position);
                let [start, end] = [request.created_at, request.updated_at].map(|time| time.and_then(|time| time.0));
                let duration = end.unwrap_or_default() - start.unwrap_or_default();
                print_completion(duration.to_std().unwrap_or_default())?;
            }
            (Some(position), ScaleRequestState::Cancelled) => drop(self.pending.remove(position)),
            _ => {}
        }
        Ok(())
    }
}

fn changes_counts(request: &ScaleRequest) -> bool {
    let mut new = request.new_processes.iter().flatten();
    new.any(|(kind, count)| request.old_processes.get(kind).copied().unwrap_or_default() != *count)
}

/// Returns how many seconds to wait without progress. If the cluster finds a cause, it reports it before then.
async fn default_timeout(controller: &Client, app: &str) -> Result<u64, Failure> {
    let Some(app) = controller.app(app).await? else { return Err(deploy::app_not_found(controller, app).await) };

    // A job that finishes its requests, and then takes its 30 seconds to exit, reports nothing meanwhile.
    let slowest_stop = app.drain_timeout().as_secs() + 30;
    Ok(u64::try_from(app.deploy_timeout).unwrap_or_default().max(slowest_stop))
}

/// Reads `type=count,tag=value,tag` words.
fn parse(specs: &[&str]) -> Result<(Processes, Tags), Failure> {
    let mut processes = Processes::new();
    let mut tags = Tags::new();
    for spec in specs {
        let (kind, requested) =
            spec.split_once('=').ok_or_else(|| Failure::new("ERROR: scale args must be of the form <typ>=<spec>"))?;
        let mut parts = requested.split(',');
        let count = parts.next().unwrap_or_default().parse::<i64>();
        let count = count.map_err(|_| Failure::new(format!("ERROR: could not parse quantity in {spec:?}")))?;
        if count < 0 {
            return Err(Failure::new(format!("ERROR: process quantities cannot be negative in {spec:?}")));
        }
        let host_tags: BTreeMap<_, _> = parts
            .filter(|tag| !tag.is_empty())
            .map(|tag| tag.split_once('=').unwrap_or((tag, "true")))
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect();
        // A comma without tags removes the present tags.
        if requested.contains(',') {
            tags.insert(kind.to_owned(), host_tags);
        }
        processes.insert(kind.to_owned(), count);
    }
    Ok((processes, tags))
}

fn show(release: &Release, formation: Option<Formation>, as_json: bool) -> Result<(), Failure> {
    let reported = formation.unwrap_or_default().processes;
    let count = |kind: &String| reported.get(kind).copied().unwrap_or_default();
    let counts: Processes = release.processes.keys().map(|kind| (kind.clone(), count(kind))).collect();
    if as_json {
        return output::print_json(&counts);
    }
    // Scripts interpret empty output as "never scaled".
    if reported.is_empty() { Ok(()) } else { output::print_line(&line_of(&counts)) }
}

fn line_of(counts: &Processes) -> String {
    counts.iter().map(|(kind, count)| format!("{kind}={count}")).collect::<Vec<_>>().join(" ")
}

async fn show_all(controller: &Client, app: &str, as_json: bool) -> Result<(), Failure> {
    let current = controller.app_release(app).await?.map(|release| release.id);
    let mut all = Vec::new();
    for release in controller.releases(app).await? {
        let mut processes = controller.counts(app, &release.id).await?.unwrap_or_default().processes;
        if !processes.is_empty() {
            processes.retain(|_, count| *count > 0);
            all.push((release.id, processes));
        }
    }
    if as_json {
        return output::print_json(&all.into_iter().collect::<BTreeMap<_, _>>());
    }
    let blocks = all.iter().map(|(id, counts)| {
        let mark = if Some(id) == current.as_ref() { " (current)" } else { "" };
        format!("{id}{mark}\n{}\n", line_of(counts))
    });
    output::print(&blocks.collect::<Vec<_>>().join("\n"))
}

fn print_changes(request: &ScaleRequest) -> Result<(), Failure> {
    let changed = changed_counts(request).map(|(kind, count)| format!("{kind}: {}=>{count}", old_count(request, kind)));
    output::print(&format!("scaling {}\n\n", changed.collect::<Vec<_>>().join(", ")))
}

fn changed_counts(request: &ScaleRequest) -> impl Iterator<Item = (&String, &i64)> {
    request.new_processes.iter().flatten().filter(|(kind, count)| old_count(request, kind) != **count)
}

fn old_count(request: &ScaleRequest, kind: &str) -> i64 {
    request.old_processes.get(kind).copied().unwrap_or_default()
}

/// Prints job events until the scale request is complete.
async fn wait_until_complete(
    controller: &Client,
    mut events: Follow<Event>,
    request: &ScaleRequest,
    limit: u64,
) -> Result<(), Failure> {
    const STILL_TRYING_HINT: &str =
        "the cluster keeps trying: `flynn ps -a` shows the jobs, and `flynn log` their output";
    let limit_from_now = || tokio::time::Instant::now() + Duration::from_secs(limit);
    let mut deadline = limit_from_now();
    // The id of a job that has started and is not up yet.
    let mut starting = String::new();
    let mut shown = BTreeSet::new();
    loop {
        let event = tokio::select! {
            event = events.next() => event,
            () = tokio::time::sleep(WARNING_INTERVAL), if !starting.is_empty() => {
                let warnings = tokio::time::timeout(WARNING_INTERVAL, controller.startup_warnings(&request.app_id, &starting));
                for warning in warnings.await.into_iter().flatten().flatten().filter(|it| shown.insert(it.clone())) {
                    output::message(&warning);
                }
                continue;
            }
            () = tokio::time::sleep_until(deadline) => {
                let cause = if starting.is_empty() { "" } else { "\na job runs, but it does not answer at its port" };
                let text = format!("timed out waiting for scale to complete (waited {limit} seconds){cause}");
                return Err(Failure::new(text).hint(STILL_TRYING_HINT));
            }
        };
        let Followed::Item(event) = event? else { continue };
        if event.object_type == Some(EventType::Job) {
            let Some(job) = deploy::data::<Job>(&event).filter(|job| job.release_id == request.release_id) else {
                continue;
            };
            output::print_line(&line(&job))?;
            if job.state == Some(JobState::Starting) {
                starting.clone_from(&job.id);
            } else if job.id == starting {
                starting.clear();
            }
            // A restart after a crash is not progress.
            if job.restarts.unwrap_or_default() == 0 {
                deadline = limit_from_now();
            }
            continue;
        }
        let Some(reported) =
            deploy::data::<ScaleRequestEvent>(&event).filter(|reported| reported.request.id == request.id)
        else {
            continue;
        };
        match reported.request.state {
            ScaleRequestState::Complete => return Ok(()),
            ScaleRequestState::Cancelled if is_only_autoscaled(controller, request).await? => {
                output::message("The autoscaler has taken over from here.");
                return Ok(());
            }
            ScaleRequestState::Cancelled => {
                let hint = "a later change has replaced it: `flynn scale` shows the present counts";
                return Err(Failure::new("scale request cancelled").hint(hint));
            }
            ScaleRequestState::Pending if reported.error.is_empty() => {}
            ScaleRequestState::Pending => return Err(Failure::new(reported.error).hint(STILL_TRYING_HINT)),
        }
    }
}

/// Whether the request only gave autoscaled process types a new starting point, and nobody has stopped them since.
async fn is_only_autoscaled(controller: &Client, request: &ScaleRequest) -> Result<bool, Failure> {
    let rules = controller.scaling(&request.app_id).await?.unwrap_or_default().settings.autoscale;
    let present = controller.counts(&request.app_id, &request.release_id).await?.unwrap_or_default().processes;
    let is_autoscaled =
        |(kind, count): (&String, &i64)| *count > 0 && rules.contains_key(kind) && present.get(kind) > Some(&0);

    let mut changed = changed_counts(request).peekable();
    Ok(changed.peek().is_some() && changed.all(is_autoscaled))
}

fn line(job: &Job) -> String {
    let state = job.state.unwrap_or_default().as_str();
    let line = format!("{} ==> {} {} {state}", Local::now().format("%H:%M:%S%.3f"), job.kind, ps::id(job));
    // Scripts expect the state at the end of the line.
    match job.host_error.as_ref().filter(|_| std::io::stdout().is_terminal()) {
        Some(reason) => format!("{line}: {reason}"),
        None => line,
    }
}

/// A duration as existing clients write it: `302.31779ms`, `1.5s`, `2m3s`.
fn go_duration(duration: Duration) -> String {
    let trimmed = |number: f64, unit: &str| {
        let text = format!("{number:.9}");
        format!("{}{unit}", text.trim_end_matches('0').trim_end_matches('.'))
    };
    let seconds = duration.as_secs();
    if seconds == 0 {
        let micros = u32::try_from(duration.as_nanos() / 1000).unwrap_or_default();
        return trimmed(f64::from(micros) / 1000.0, "ms");
    }
    let rest = trimmed((duration - Duration::from_secs(seconds / 60 * 60)).as_secs_f64(), "s");
    if seconds < 60 { rest } else { format!("{}m{rest}", seconds / 60) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn specs_are_counts_and_tags() {
        let (processes, tags) = parse(&["web=3,active,disk=ssd", "worker=0"]).unwrap();
        assert_eq!(processes, Processes::from([("web".into(), 3), ("worker".into(), 0)]));
        assert_eq!(serde_json::to_string(&tags).unwrap(), r#"{"web":{"active":"true","disk":"ssd"}}"#);
        for (spec, text) in [
            ("web", "ERROR: scale args must be of the form <typ>=<spec>"),
            ("web=x", "ERROR: could not parse quantity in \"web=x\""),
            ("web=-1", "ERROR: process quantities cannot be negative in \"web=-1\""),
        ] {
            assert!(matches!(parse(&[spec]), Err(Failure::Message { text: actual, .. }) if actual == text), "{spec}");
        }
    }

    #[test]
    fn a_trailing_comma_removes_the_tags() {
        let (_, tags) = parse(&["web=1,"]).unwrap();
        assert_eq!(serde_json::to_string(&tags).unwrap(), r#"{"web":{}}"#);
    }

    #[test]
    fn durations_are_those_of_existing_clients() {
        for (micros, text) in
            [(302_317, "302.317ms"), (1_500_000, "1.5s"), (12_000_000, "12s"), (123_000_000, "2m3s"), (2000, "2ms")]
        {
            assert_eq!(go_duration(Duration::from_micros(micros)), text);
        }
    }
}
