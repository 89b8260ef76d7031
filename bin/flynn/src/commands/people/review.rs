//! Shows what a person may still know and what they have set up, and rotates the passwords of those databases.

use flynn_controller_client::Client;
use flynn_types::account::{ExposedDatabase, Footprint};

use crate::commands::resource;
use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{output, prompt};

/// The place in which a person has lost a role.
#[derive(Clone, Copy)]
pub(super) enum Scope<'a> {
    Everywhere,
    Team(&'a str),
    /// With the app's name.
    App(&'a str),
}

async fn footprint(
    controller: &Client,
    email: &str,
    scope: Scope<'_>,
) -> Result<Option<Footprint>, flynn_controller_client::ClientError> {
    match scope {
        Scope::Everywhere => controller.footprint(email, "", "").await,
        Scope::Team(team) => controller.footprint(email, team, "").await,
        Scope::App(app) => controller.footprint(email, "", app).await,
    }
}

/// `flynn user review`
pub(super) async fn run(controller: &Client, email: &str, arguments: &Arguments) -> Result<(), Failure> {
    let scope = match arguments.value("--team") {
        Some(team) => {
            // A mistyped team must not look like one in which the person has read nothing.
            super::team::find(controller, team).await?;
            Scope::Team(team)
        }
        None => Scope::Everywhere,
    };
    let footprint = footprint(controller, email, scope).await?;
    let footprint = footprint.ok_or_else(|| Failure::outdated_cluster("review what a person has read"))?;
    if arguments.has("--json") {
        return output::print_json(&footprint);
    }

    if footprint == Footprint::default() {
        return output::print_line(&format!(
            "The audit log shows no secret that {email} has read, and nothing that they have set up, in the apps that you manage."
        ));
    }
    for line in [describe(email, &footprint), rotation_advice(&footprint)].concat() {
        output::print_line(&line)?;
    }
    Ok(())
}

/// Follows the end of a person's access. It writes only to stderr, because scripts read the output of those commands.
pub(super) async fn after_removal(
    controller: &Client,
    email: &str,
    scope: Scope<'_>,
    arguments: &Arguments,
) -> Result<(), Failure> {
    let must_rotate = arguments.has("--rotate");
    let footprint = match footprint(controller, email, scope).await {
        Ok(Some(footprint)) => footprint,
        Ok(None) if must_rotate => return Err(Failure::outdated_cluster("rotate the password of a database")),
        Ok(None) => return Ok(()),
        Err(err) if must_rotate => {
            return Err(Failure::new(format!("no password was rotated: cannot find what {email} has read: {err}")));
        }
        // The removal has succeeded. The caller may have removed themselves, or may use a limited token.
        Err(err) => {
            output::message(&format!("Cannot list what {email} has read and set up: {err}"));
            return Ok(());
        }
    };
    describe(email, &footprint).iter().for_each(|line| output::message(line));

    let databases = rotatable(&footprint);
    if databases.is_empty() {
        if must_rotate {
            output::message("No database password needs to be rotated.");
        }
        return Ok(());
    }

    let question = "Give these databases new passwords now? Their apps restart.";
    if must_rotate || (prompt::has_terminal() && prompt::confirm(question).unwrap_or(false)) {
        return rotate_all(controller, &databases).await;
    }
    rotation_advice(&footprint).iter().for_each(|line| output::message(line));
    Ok(())
}

/// Continues after a failure, so that one broken app does not leave the other databases open.
async fn rotate_all(controller: &Client, databases: &[(&str, &ExposedDatabase)]) -> Result<(), Failure> {
    let mut remaining = Vec::new();
    for &(app, database) in databases {
        match resource::rotate(controller, app, &database.id, &database.name, false).await {
            Ok(()) => {}
            Err(Failure::Message { text, .. }) => {
                output::message(&format!("Cannot rotate the password of {} of {app}: {text}", database.name));
                remaining.push(rotate_command(app, database));
            }
            Err(exit) => return Err(exit),
        }
    }

    if remaining.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!("some old passwords may still work. To try again:\n{}", remaining.join("\n"))))
}

/// Returns each database once, with the first app that uses it.
fn rotatable(footprint: &Footprint) -> Vec<(&str, &ExposedDatabase)> {
    let mut databases: Vec<(&str, &ExposedDatabase)> = Vec::new();
    for app in &footprint.apps {
        for database in app.databases.iter().filter(|database| database.can_rotate) {
            if databases.iter().all(|(_, known)| known.id != database.id) {
                databases.push((&app.app, database));
            }
        }
    }
    databases
}

/// Uses the id, because a detached database has no name.
fn rotate_command(app: &str, database: &ExposedDatabase) -> String {
    format!("  flynn -a {app} resource rotate {}", database.id)
}

fn rotation_advice(footprint: &Footprint) -> Vec<String> {
    let mut lines: Vec<_> = rotatable(footprint).into_iter().map(|(app, it)| rotate_command(app, it)).collect();
    if !lines.is_empty() {
        lines.insert(0, "These commands give the databases new passwords:".to_owned());
    }
    lines
}

fn describe(email: &str, footprint: &Footprint) -> Vec<String> {
    let mut lines = Vec::new();
    for app in &footprint.apps {
        lines.push(format!("{email} may know secrets of {}:", app.app));
        if !app.secrets.is_empty() {
            lines.push(format!("  has read {}", app.secrets.join(", ")));
        }
        if app.has_run_code {
            lines.push("  has deployed code or run commands, which can read every variable".to_owned());
        }
        for database in &app.databases {
            let remedy = if database.can_rotate { "" } else { ", which you have to change at its provider" };
            lines.push(format!("  may know the password of {}{remedy}", database.name));
        }
    }

    if !footprint.set_up.is_empty() {
        lines.push(format!("{email} has set up:"));
    }
    for item in &footprint.set_up {
        lines.push(format!("  {}", item.description));
        lines.push(format!("    to remove it: {}", item.remedy));
    }

    // The person has chosen some of these texts.
    lines.iter().map(|line| output::escape_controls(line)).collect()
}

#[cfg(test)]
mod tests {
    use flynn_types::account::AppFootprint;

    use super::*;

    fn app(name: &str, databases: &[(&str, bool)]) -> AppFootprint {
        let databases =
            databases.iter().map(|&(id, can_rotate)| ExposedDatabase { id: id.into(), name: id.into(), can_rotate });
        AppFootprint { app: name.into(), databases: databases.collect(), ..AppFootprint::default() }
    }

    #[test]
    fn a_shared_database_is_rotated_once_and_an_outside_one_never() {
        let apps = vec![app("shop", &[("shared", true), ("outside", false)]), app("blog", &[("shared", true)])];

        let advice = rotation_advice(&Footprint { apps, set_up: Vec::new() });

        assert_eq!(advice[1..], ["  flynn -a shop resource rotate shared"]);
    }
}
