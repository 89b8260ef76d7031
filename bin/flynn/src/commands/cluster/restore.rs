//! `flynn cluster restore`: verifies a backup, shows the plan, and runs the restore in a one-off job.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::{Arc, mpsc};

use flynn_archive::Member;
use flynn_backup::cluster::APPS;
use flynn_backup::restore::{
    CONFIRMED, EXTENDED_OPTION, FINISHED, Plan, RestoreAction, RestoreRequest, Source as BackupSource,
};
use flynn_backup::{BackupError, BackupFile};
use flynn_controller_client::Client;
use flynn_types::controller::{App, NewJob, Release};
use parking_lot::Mutex;

use crate::attach::{self, Source};
use crate::context::Context;
use crate::failure::Failure;
use crate::progress::ProgressIo;
use crate::usage::Arguments;
use crate::{output, prompt};

/// The app whose image has both a PostgreSQL server and the program that restores.
const APPLIANCE: &str = "postgres";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let path = arguments.value("--file");
    let identity = arguments.value("--identity").map(Path::new);
    let backup = (!arguments.has("--backup")).then(|| open(path, identity)).transpose()?;
    if let Some(backup) = backup.as_ref().filter(|_| arguments.has("--check")) {
        return print_summary(backup, path, identity.is_some());
    }

    let controller = context.controller().await?;
    let is_new_cluster = controller.apps().await?.iter().all(App::is_system);
    let order = order(context, &controller, backup.as_ref(), arguments).await?;
    let is_extended = order.source != BackupSource::Dump || order.app.is_some();
    if is_extended {
        crate::commands::backup::overview(&controller).await?;
    }

    let dump: Source = match backup {
        Some(backup) => Box::new(upload(&backup)?),
        None => Box::new(io::empty()),
    };
    let mut first = serde_json::to_vec(&order).map_err(|err| Failure::new(err.to_string()))?;
    first.push(b'\n');
    output::message(&format!("Reading the backup of the cluster {}...", order.domain));
    let (confirmation_sender, confirmation) = mpsc::channel();
    let dump = ProgressIo::new(dump, arguments.has("--quiet")).with_total(order.dump);
    let input: Source =
        Box::new(io::Cursor::new(first).chain(dump).chain(ConfirmationReader { confirmation, rest: Vec::new() }));
    let outcome = Arc::new(Mutex::new(Outcome::NoPlanYet));
    let job_output = RestoreOutput {
        line: Vec::new(),
        confirmation_sender: Some(confirmation_sender),
        assume_yes: arguments.has("--yes"),
        // The user cannot be prompted if the backup was read from stdin.
        can_prompt: path.is_some() || arguments.has("--backup"),
        outcome: Arc::clone(&outcome),
    };
    let release = controller.current_release(APPLIANCE).await?;
    let result = attach::pipe(&controller, APPLIANCE, job(&release, is_extended), input, Box::new(job_output)).await;
    let outcome = *outcome.lock();
    if is_new_cluster && !is_extended && matches!(outcome, Outcome::Confirmed | Outcome::Finished) {
        super::network::open_after_restore(&controller).await?;
    }
    match outcome {
        Outcome::Unanswered => {
            Err(Failure::new("nothing was changed: no confirmation was entered; use -y to skip the prompt"))
        }
        Outcome::Declined => {
            output::message("Nothing was changed.");
            Ok(())
        }
        Outcome::Confirmed => {
            if let Err(Failure::Message { text, .. }) = &result {
                output::message(text);
            }
            Err(Failure::new(
                "the restore was interrupted, perhaps in the middle of an app: type the same command again to finish it",
            ))
        }
        Outcome::NoPlanYet | Outcome::Finished => result,
    }
}

/// How far the restore got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    NoPlanYet,
    Unanswered,
    Declined,
    Confirmed,
    Finished,
}

fn job(release: &Release, is_extended: bool) -> NewJob {
    NewJob {
        release_id: release.id.clone(),
        args: ["/bin/flynn-system", "restore"]
            .into_iter()
            .chain(is_extended.then_some(EXTENDED_OPTION))
            .map(str::to_owned)
            .collect(),
        data: true,
        disable_log: true,
        ..NewJob::default()
    }
}

/// Opens the file, or else standard input. Fails unless the backup is complete.
fn open(path: Option<&str>, identity: Option<&Path>) -> Result<BackupFile, Failure> {
    let backup = match path {
        Some(path) => match BackupFile::open(Path::new(path), identity) {
            Err(BackupError::Open(err)) => return Err(Failure::new(format!("{path}: {err}"))),
            opened => opened?,
        },
        None => BackupFile::receive(io::stdin(), identity)?,
    };

    controller_env(&backup)?;
    backup.check_earlier_dumps()?;
    backup.platform_dump()?;
    Ok(backup)
}

/// Returns the environment of the controller that wrote the backup.
fn controller_env(backup: &BackupFile) -> Result<&BTreeMap<String, String>, BackupError> {
    backup.env_of("controller").ok_or(BackupError::Missing(APPS))
}

/// Returns the part of the file that the job needs. Of the earlier layout, the job restores only the platform's dump.
fn upload(backup: &BackupFile) -> Result<Member, BackupError> {
    if backup.contents.is_some() { Ok(backup.archive.whole()) } else { backup.platform_dump() }
}

/// Reports whether the backup is complete, and how to bootstrap a cluster from it.
fn print_summary(backup: &BackupFile, path: Option<&str>, is_encrypted: bool) -> Result<(), Failure> {
    let domain = controller_env(backup)?.get("DEFAULT_ROUTE_DOMAIN").map_or("", String::as_str);
    let is_incomplete = backup.contents.as_ref().is_some_and(|contents| contents.is_incomplete);
    let kind = if is_incomplete { "an incomplete" } else { "a complete" };
    output::message(&format!("This is {kind} backup of the cluster {domain}."));
    crate::commands::backup::print_left_out(backup.contents.as_ref().map_or(&[], |contents| &contents.left_out));

    let path = path.unwrap_or("FILE");
    let file = Path::new(path).file_name().unwrap_or_default().to_string_lossy();
    let path = output::shell_word(path);
    // Quoted twice: the local shell and the remote one both split it.
    let file = output::shell_word(&output::shell_word(&file)).into_owned();
    output::message(&format!(
        "To make new hosts that cluster, with its domain and keys, type\n\n  scp {path} root@HOST:\n  \
         ssh root@HOST flynn-host bootstrap --from-backup {file}\n\n\
         and for several hosts add --peer-ips with their addresses, separated by commas."
    ));
    if is_encrypted {
        output::message("Copy the file with the key too, and name it by --identity.");
    }
    Ok(())
}

/// Without a file, the request is for a backup that this cluster has stored.
async fn order(
    context: &Context,
    controller: &Client,
    file: Option<&BackupFile>,
    arguments: &Arguments,
) -> Result<RestoreRequest, Failure> {
    let app = if context.has_app_option() { Some(context.app()?) } else { None };
    let (app, new_name) = (arguments.value("--app").or(app), arguments.value("--as"));
    if app.is_none() && new_name.is_some() {
        return Err(Failure::new("--as makes a copy of one app: name that app with --app"));
    }

    let project = arguments.value("--project").map(|name| format!("{}{name}", flynn_project_types::RESTORE_PREFIX));
    if app.is_some() && project.is_some() {
        return Err(Failure::new("name either an app or a project"));
    }

    // A user who logs in with OAuth has no key locally, so it is read from the controller's release.
    let controller = controller.with_secrets(&["AUTH_KEY", "DEFAULT_ROUTE_DOMAIN", "PGDATABASE"]);
    let own = controller.current_release("controller").await?.env;
    let saved = file.map(controller_env).transpose()?.unwrap_or(&own);
    let upload = file.map(upload).transpose()?;

    Ok(RestoreRequest {
        dump: upload.map_or(0, |upload| upload.length()),
        database: saved.get("PGDATABASE").cloned().ok_or(BackupError::Missing("the controller's database"))?,
        domain: saved.get("DEFAULT_ROUTE_DOMAIN").cloned().unwrap_or_default(),
        key: own.get("AUTH_KEY").and_then(|keys| keys.split(',').next()).unwrap_or_default().into(),
        source: match file {
            Some(file) if file.contents.is_some() => BackupSource::Archive,
            Some(_) => BackupSource::Dump,
            None => BackupSource::Stored(arguments.value("--backup").unwrap_or_default().to_owned()),
        },
        app: app.map(str::to_owned).or(project),
        new_name: new_name.map(str::to_owned),
    })
}

/// Parses the job's output line by line. The first line is the plan; the user's confirmation goes to the job's input.
struct RestoreOutput {
    line: Vec<u8>,
    confirmation_sender: Option<mpsc::Sender<bool>>,
    assume_yes: bool,
    can_prompt: bool,
    outcome: Arc<Mutex<Outcome>>,
}

impl Write for RestoreOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.line.extend_from_slice(bytes);
        while let Some(end) = self.line.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = self.line.drain(..=end).collect();
            self.handle_line(&line)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl RestoreOutput {
    fn handle_line(&mut self, line: &[u8]) -> io::Result<()> {
        let outcome = match self.confirmation_sender.take() {
            Some(confirmation_sender) => {
                let outcome = self.confirm(&serde_json::from_slice(line).map_err(io::Error::other)?);
                let _ = confirmation_sender.send(outcome == Outcome::Confirmed); // the job may have exited
                outcome
            }
            None if line.trim_ascii() == FINISHED.as_bytes() => Outcome::Finished,
            None => return Ok(()),
        };
        let mut current = self.outcome.lock();
        if outcome != Outcome::Finished || *current == Outcome::Confirmed {
            *current = outcome;
        }
        Ok(())
    }

    fn confirm(&self, plan: &Plan) -> Outcome {
        output::message(&describe_plan(plan));
        if self.assume_yes {
            return Outcome::Confirmed;
        }
        if !self.can_prompt {
            return Outcome::Unanswered;
        }
        match prompt::confirm("Restore these apps?") {
            Ok(true) => Outcome::Confirmed,
            Ok(false) => Outcome::Declined,
            Err(_) => Outcome::Unanswered,
        }
    }
}

/// The last part of the job's input. Reading blocks until the user has confirmed or declined.
struct ConfirmationReader {
    confirmation: mpsc::Receiver<bool>,
    rest: Vec<u8>,
}

impl Read for ConfirmationReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.rest.is_empty() && self.confirmation.recv().unwrap_or(false) {
            self.rest = format!("{CONFIRMED}\n").into_bytes();
        }
        let length = buffer.len().min(self.rest.len());
        buffer[..length].copy_from_slice(&self.rest[..length]);
        self.rest.drain(..length);
        Ok(length)
    }
}

/// Describes what the restore will do to each app.
fn describe_plan(plan: &Plan) -> String {
    let mut text = String::new();
    for app in &plan.apps {
        let data = match app.databases {
            0 => "",
            1 => " and its database",
            _ => " and its databases",
        };
        let description = match app.fate {
            RestoreAction::Created => "is new here".to_owned(),
            RestoreAction::Replaced => format!("REPLACES the app{data}"),
            RestoreAction::Finished => format!("REPLACES the app{data}, which an earlier restore has left unfinished"),
            RestoreAction::LeftOut => match &app.refusal {
                Some(reason) => format!("is REFUSED: {reason}."),
                None => "is left out: the cluster itself has an app of this name".to_owned(),
            },
        };
        text.push_str(&format!("  {} {description}\n", app.name));
        for detail in &app.details {
            text.push_str(&format!("      {detail}\n"));
        }
    }
    text.push_str("All other apps stay, and so do the cluster's own domain, keys and certificate.");
    text
}
