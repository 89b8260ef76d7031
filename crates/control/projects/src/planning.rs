//! Turns a request into a plan. It changes nothing.

mod checks;
mod source;

use std::collections::{BTreeMap, BTreeSet};

use flynn_core::auth::Caller;
use flynn_core::{ApiState, apps};
use flynn_project_file::{Reading, slug};
use flynn_project_plan::{Changes, Goal, PreviewRules, Work, compare};
use flynn_project_types::receiver::Remote;
use flynn_project_types::{Change, ChangeKind, Notice, Plan, PlanRequest, SourceTree};
use flynn_store::{self as store, Error, Result, invalid};
use flynn_types::access::Action;
use flynn_types::error::ApiError;
use sha2::{Digest as _, Sha256};

use crate::live;
use crate::table::StoredProject;
use source::Source;

/// Leaves room for the name of a service in a label of DNS.
pub(crate) const MAX_NAME_LEN: usize = 40;
const MAX_VARIABLE_BYTES: usize = 512 << 10;

/// A plan, and everything that its apply needs.
#[derive(Default)]
pub(crate) struct Planned {
    pub(crate) plan: Plan,
    /// Its members include the existing apps that it takes in.
    pub(crate) project: StoredProject,
    pub(crate) goal: Goal,
    pub(crate) work: BTreeMap<String, Work>,
    /// The project's variables after the apply.
    pub(crate) env: BTreeMap<String, String>,
    /// The commit of the branch from which the files come.
    pub(crate) remote: Option<Remote>,
    /// The files of the template, which its builds get.
    pub(crate) template: Option<SourceTree>,
    /// Why a push alone must not apply this plan, as the rest of a sentence about its commit.
    pub(crate) needs_a_person: Option<String>,
    /// Empty unless the project is a preview.
    pub(crate) missing_variables: Vec<String>,
}

pub(crate) async fn plan(api: &ApiState, caller: &Caller, request: &PlanRequest) -> Result<Planned> {
    let mut source = Source::of(api, request).await?;
    let mut name = request.project.clone();
    if name.is_empty() {
        // The file's name for the project decides which variables the file gets.
        let reading = source.read(api, &slug(&source.default_name)).await?;
        let is_unreadable =
            reading.positions.is_empty() && reading.description.name.is_empty() && !reading.needs.is_empty();
        if is_unreadable {
            return Ok(Planned { plan: Plan { needs: reading.needs, ..Plan::default() }, ..Planned::default() });
        }
        name = slug(if reading.description.name.is_empty() { &source.default_name } else { &reading.description.name });
    }

    let project = find_project(api, caller, &name, &request.team).await?;
    source.variables = variables(&project, request)?;
    source.approved = &project.applied.approved | &request.approve;
    source.has_tls = has_tls(api).await?;
    let mut reading = if request.from_branch {
        source.read_repository(api, &project, None, &name).await?
    } else {
        source.read(api, &name).await?
    };
    if request.from_branch {
        reading.refusals.extend(project.applied.lost_variables(&reading));
    }

    plan_reading(api, caller, request, project, source, reading).await
}

/// The code and the variables that the preview of a project should run with.
pub struct PreviewOrder<'a> {
    pub parent: &'a StoredProject,
    /// A commit, or the full name of a branch.
    pub reference: String,
    /// The variables of the parent that the files may refer to.
    pub variables: BTreeMap<String, String>,
    pub rules: PreviewRules,
}

/// Plans the files of the parent's repository for another project. No approval is given, so that takes in no existing app.
pub(crate) async fn plan_preview(
    api: &ApiState,
    caller: &Caller,
    project: StoredProject,
    order: PreviewOrder<'_>,
) -> Result<Planned> {
    let parent = order.parent;
    let mut request = PlanRequest { env: order.variables, ..PlanRequest::default() };
    // This variable only chooses which services of a Compose file exist.
    if let Some((name, value)) = parent.env.get_key_value("COMPOSE_PROFILES") {
        request.env.entry(name.clone()).or_insert_with(|| value.clone());
    }
    let with_value = parent.env.iter().filter(|(_, value)| !value.is_empty());

    let mut source = Source::default();
    source.variables = variables(&project, &request)?;
    source.withheld = Some(with_value.map(|(name, _)| name.clone()).collect());
    source.approved.clone_from(&parent.applied.approved);
    source.has_tls = has_tls(api).await?;
    let mut reading = source.read_repository(api, parent, Some(order.reference), &project.name).await?;

    if reading.refusals.is_empty() {
        let commit = source.remote.as_ref().map_or("", |remote| &remote.reference);
        let enforced = order.rules.enforce(&mut reading.description, &parent.applied.description, commit);
        enforced.map_err(|reason| invalid("", reason))?;
    }

    let withheld = source.withheld.iter().flatten().filter(|name| !reading.variables.contains_key(*name));
    let missing_variables = withheld.filter(|name| reading.unset.contains(*name)).cloned().collect();
    let mut planned = plan_reading(api, caller, &request, project, source, reading).await?;

    // The preview stores only its own secrets, so that its next commit lacks a value that the parent has withdrawn.
    planned.env.retain(|name, _| !request.env.contains_key(name));
    Ok(Planned { missing_variables, ..planned })
}

async fn has_tls(api: &ApiState) -> Result<bool> {
    Ok(api.config.auto_tls && store::acme::config(&mut *api.sql().await?).await?.object.enabled)
}

/// Compares the files with what the project runs.
async fn plan_reading(
    api: &ApiState,
    caller: &Caller,
    request: &PlanRequest,
    mut project: StoredProject,
    source: Source,
    mut reading: Reading,
) -> Result<Planned> {
    let plan = Plan {
        project: project.name.clone(),
        is_new: project.members.is_empty(),
        needs: reading.needs.clone(),
        ..Plan::default()
    };
    let mut planned = Planned { plan, ..Planned::default() };
    if !reading.needs.is_empty() {
        return Ok(planned);
    }

    let sql = &mut *api.sql().await?;
    if reading.refusals.is_empty() {
        checks::all(api, sql, caller, &mut project, &mut reading, &request.approve).await?;
    }
    if reading.refusals.is_empty() {
        let cluster = live::cluster(api, sql, &project).await?;
        match Goal::new(&reading, &source.tree.digests, &cluster) {
            Ok(mut goal) => {
                goal.is_preview = source.is_for_preview();
                if source.remote.is_some() {
                    goal.local_files.clear();
                }

                let changes = compare(&goal, &project.applied, &cluster, request.pull);
                let notes: Vec<Notice> =
                    changes.notes.iter().map(|(service, text)| reading.about(service, text)).collect();
                reading.notes.extend(notes);
                planned.needs_a_person = reason_to_ask(&changes, &project.applied, &reading);
                planned.plan.changes = changes.changes;
                planned.plan.kept = changes.kept;
                planned.work = changes.work;
                planned.goal = Goal { approved: still_published(&goal, source.approved), ..goal };
            }
            Err(refusal) => reading.refusals.push(refusal),
        }
    }

    let has_new_secrets = !reading.generated.is_empty();
    planned.env = source.variables.into_iter().chain(reading.generated).collect();
    planned.plan =
        Plan { refusals: reading.refusals, notes: reading.notes, questions: reading.questions, ..planned.plan };
    planned.remote = source.remote;
    planned.template = (!request.template.is_empty()).then_some(source.tree);
    planned.project = project;
    planned.complete(has_new_secrets);
    Ok(planned)
}

fn reason_to_ask(changes: &Changes, applied: &Goal, reading: &Reading) -> Option<String> {
    if changes.publishes() || changes.detaches_a_volume() {
        return Some("would publish an address or detach a volume".to_owned());
    }

    let files = applied.files_unlike(reading).filter(|_| !changes.changes.is_empty())?;
    Some(format!("has other files than the last apply, which read {} (see `flynn help project`)", files.join(", ")))
}

impl Planned {
    pub(crate) fn check_not_refused(&self) -> Result<()> {
        self.plan.refusals.first().map_or(Ok(()), |refusal| Err(invalid("", refusal.to_string())))
    }

    fn complete(&mut self, has_new_secrets: bool) {
        let (old, new) = (&self.project.env, &self.env);
        for name in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
            let kind = match (old.get(name), new.get(name)) {
                (old, new) if old == new || !self.plan.refusals.is_empty() => continue,
                (None, _) => ChangeKind::Add,
                (_, None) => ChangeKind::Remove,
                _ => ChangeKind::Change,
            };
            self.plan.changes.push(Change { kind, setting: format!("variable {name}"), ..Change::default() });
        }

        let is_from_client = self.remote.is_none() && self.template.is_none();
        for (service, _) in self.work.iter().filter(|(_, work)| work.builds && is_from_client) {
            let build = self.goal.description.apps[service].build.as_ref();
            self.plan.uploads.extend(build.filter(|build| build.git.is_empty()).map(|build| build.folder.clone()));
        }

        // The apply generates other secrets than its plan did, and a detail such as the digest of a build may depend on them.
        let mut changes = self.plan.changes.clone();
        if has_new_secrets {
            changes.iter_mut().for_each(|change| change.detail.clear());
        }

        // A person who approves one commit has not approved the next one.
        let commit = self.remote.as_ref().map(|remote| &remote.reference);
        self.plan.digest = hex::encode(Sha256::digest(serde_json::json!((changes, commit)).to_string()));
    }
}

/// Returns the project with this name, or a new one that is not stored yet.
async fn find_project(api: &ApiState, caller: &Caller, name: &str, team: &str) -> Result<StoredProject> {
    if name.is_empty() || name.len() > MAX_NAME_LEN || slug(name) != name {
        let rule = format!("up to {MAX_NAME_LEN} lower-case letters, digits and dashes");
        return Err(invalid("", format!("the project needs a name of {rule}: choose one with --project")));
    }

    let sql = &mut *api.sql().await?;
    let Some(project) = StoredProject::find(sql, name).await? else {
        let team = apps::team_for_new_app(sql, caller, team.to_owned()).await?;
        return Ok(StoredProject::new(name.to_owned(), team));
    };

    let taken = ApiError::conflict(format!("the project {name} belongs to others: choose another name with --project"));
    match project.require(sql, caller, Action::Deploy).await {
        Err(Error::Concealed) => Err(taken.into()),
        Ok(()) if !team.is_empty() && team != project.team => {
            Err(ApiError::conflict(format!("the project {name} belongs to the team {}", project.team)).into())
        }
        Ok(()) => project.check_is_no_preview(sql).await.map(|()| project),
        Err(err) => Err(err),
    }
}

fn variables(project: &StoredProject, request: &PlanRequest) -> Result<BTreeMap<String, String>> {
    let mut variables = project.env.clone();
    for name in &request.unset {
        variables.remove(name);
    }
    variables.extend(request.env.clone());

    if variables.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > MAX_VARIABLE_BYTES {
        return Err(invalid("", format!("the variables of a project may have {} KB", MAX_VARIABLE_BYTES >> 10)));
    }
    Ok(variables)
}

/// An approval ends when its port leaves the file, so that a later push cannot use it.
fn still_published(goal: &Goal, mut approved: BTreeSet<String>) -> BTreeSet<String> {
    let mut published = BTreeSet::new();
    for (service, app) in &goal.description.apps {
        let ports = app.processes.values().filter_map(|process| process.port).chain(app.tcp_ports.iter().copied());
        published.extend(ports.map(|port| format!("{service}:{port}")));
        published.extend(app.udp_ports.iter().map(|port| format!("{service}:{port}/udp")));
    }
    approved.retain(|id| published.contains(id));
    approved
}
