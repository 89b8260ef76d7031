//! Puts a plan into words.

use flynn_backup::restore::{self, PlannedApp, RestoreAction};
use flynn_types::controller::ResourceAttachment;
use flynn_types::operation::former_name;

use super::{AppPlan, DatabaseAction, Plan, Target, displaced_by, is_former};
use crate::survey::LiveCluster;

impl Plan<'_> {
    /// Returns the plan that the client shows.
    pub(crate) fn describe(&self, live: &LiveCluster) -> restore::Plan {
        restore::Plan { apps: self.apps.iter().map(|app| self.describe_app(app, live)).collect() }
    }

    fn describe_app(&self, app: &AppPlan<'_>, live: &LiveCluster) -> PlannedApp {
        let (fate, refusal) = match &app.target {
            Target::New => (RestoreAction::Created, None),
            Target::Existing(it) if it.app.is_half_restored() => (RestoreAction::Finished, None),
            Target::Existing(_) => (RestoreAction::Replaced, None),
            Target::LeftOut => (RestoreAction::LeftOut, None),
            Target::Refused(reason) => (RestoreAction::LeftOut, Some(reason.clone())),
        };
        let mut planned =
            PlannedApp { name: app.saved.app.name.clone(), fate, databases: 0, refusal, details: Vec::new() };
        if !app.is_restored() {
            return planned;
        }

        planned.details = describe_identity(app, live);
        for role in app.saved.databases() {
            let action = &self.databases[role.resource.id.as_str()];
            planned.databases += usize::from(action.is_loaded());
            planned.details.extend(describe_database(app, role, action));
        }
        let fate_of_volumes = match app.existing() {
            Some(_) => "is replaced. Its present files stay in a detached volume",
            None => "is loaded from the backup",
        };
        for volume in &app.saved.volumes {
            let (path, job_type, number) = (&volume.path, &volume.job_type, volume.number);
            planned.details.push(format!("The volume at {path} of {job_type}.{number} {fate_of_volumes}."));
        }
        for path in &app.saved.missing_volumes {
            planned.details.push(format!("The backup lacks the files of the volume at {path}."));
        }
        planned
    }
}

fn describe_identity(app: &AppPlan<'_>, live: &LiveCluster) -> Vec<String> {
    let (saved, team) = (&app.saved.app, &app.team);
    let mut sentences = Vec::new();
    if let Some(existing) = app.existing() {
        if existing.app.name != saved.name {
            sentences.push(format!("The app is now called {}, and keeps that name.", existing.app.name));
            if live.apps.iter().any(|it| it.app.name == saved.name) {
                sentences.push(format!("It is NOT the app that is now called {}.", saved.name));
            }
        }
        if existing.team != *team {
            sentences.push(format!("The app now belongs to the team {}, and stays there.", existing.team));
        }
        return sentences;
    }

    let saved_team = &app.saved.access.team;
    if team == saved_team {
        sentences.push(format!("The app joins the team {team}."));
    } else {
        sentences.push(format!("Another team has taken the name {saved_team}, so the app joins the team {team}."));
    }
    if live.deleted.iter().any(|deleted| deleted.id == saved.id) {
        sentences
            .push(format!("The deleted app keeps its data: `flynn undelete {} --as NAME` brings it back.", saved.id));
    }
    sentences
}

fn describe_database(app: &AppPlan<'_>, role: &ResourceAttachment, action: &DatabaseAction<'_>) -> Vec<String> {
    let database = match role.name.as_str() {
        "" => format!("The {} database", role.provider_name),
        name => format!("The {} database {name}", role.provider_name),
    };
    let present = app.existing().map_or(&[][..], |it| &it.attachments);
    let mut displaced = displaced_by(role, present);
    displaced.retain(|it| !is_former(it));

    let mut sentences = Vec::new();
    match action {
        DatabaseAction::Skip => return sentences,
        DatabaseAction::Stay { resource, users } => {
            displaced.retain(|it| it.resource.id != resource.id);
            let users = users.join(", ");
            sentences.push(format!("{database} STAYS as it is, because apps outside this restore use it: {users}."));
        }
        DatabaseAction::Swap => {
            displaced.retain(|it| it.resource.id != role.resource.id);
            sentences.push(format!("{database} is replaced. Its present data stays attached under a name with OLD_."));
        }
        _ if displaced.is_empty() => sentences.push(format!("{database} is loaded from the backup.")),
        _ => sentences.push(format!("{database} is replaced by a new one, with another URL.")),
    }

    if *action == DatabaseAction::LoadDedicated {
        sentences.push("Its server takes no writes, so it gets a dedicated server.".to_owned());
    }
    for ResourceAttachment { resource, .. } in displaced {
        sentences.push(format!(
            "The resource {} keeps its data, and stays attached as {}.",
            resource.id,
            former_name(&resource.id)
        ));
    }
    vec![sentences.join(" ")]
}
