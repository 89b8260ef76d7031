//! Prints a plan. Its texts come from files that others may have written.

use flynn_project_types::{Change, ChangeKind, Plan};

use crate::failure::Failure;
use crate::output::{self, escape_controls};

pub(super) fn print(plan: &Plan) -> Result<(), Failure> {
    section("Notes:", plan.notes.iter().map(ToString::to_string))?;
    if !plan.refusals.is_empty() {
        return Ok(());
    }

    let questions =
        plan.questions.iter().map(|question| format!("{} Say yes with --approve {}", question.text, question.id));
    section("Not done without your approval:", questions)?;
    let kept = plan.kept.iter().map(|change| format!("{}: {}", change.service, setting(change)));
    section("Drift that is kept, because the file does not mention these settings:", kept)?;

    for changes in plan.changes.chunk_by(|one, other| one.service == other.service) {
        let service = &changes[0].service;
        section(&format!("{}:", if service.is_empty() { "The project" } else { service }), changes.iter().map(line))?;
    }
    let name = &plan.project;
    output::print_line(&match plan.changes.len() {
        0 => format!("No changes: the project {name} is as the file describes it."),
        _ if plan.is_new => format!("This creates the project {name}."),
        1 => format!("1 change to the project {name}."),
        count => format!("{count} changes to the project {name}."),
    })
}

pub(super) fn check_not_refused(plan: &Plan) -> Result<(), Failure> {
    let lines: Vec<_> = plan.refusals.iter().map(|refusal| escape_controls(&refusal.to_string())).collect();
    if lines.is_empty() { Ok(()) } else { Err(Failure::new(lines.join("\n"))) }
}

fn section(title: &str, lines: impl Iterator<Item = String>) -> Result<(), Failure> {
    let lines: Vec<_> = lines.map(|line| format!("  {}\n", escape_controls(&line))).collect();
    if lines.is_empty() { Ok(()) } else { output::print_line(&format!("{title}\n{}", lines.concat())) }
}

fn setting(change: &Change) -> String {
    if change.detail.is_empty() { change.setting.clone() } else { format!("{}: {}", change.setting, change.detail) }
}

fn line(change: &Change) -> String {
    let sign = match change.kind {
        ChangeKind::Add => '+',
        ChangeKind::Change => '~',
        ChangeKind::Remove => '-',
    };
    format!("{sign} {}{}", setting(change), if change.is_drift { " (drift: this was changed by hand)" } else { "" })
}
