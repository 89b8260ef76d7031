//! `flynn backup configure`

use std::path::Path;

use flynn_archive::Key;
use flynn_controller_client::Client;
use flynn_durable::AtomicFile;
use flynn_types::backup::{BackupSettings, Destination, SettingsOptions};

use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{context, output, text_file};

pub(super) async fn run(controller: &Client, present: BackupSettings, arguments: &Arguments) -> Result<(), Failure> {
    let mut new = present.clone();
    for (option, field) in [("--schedule", &mut new.schedule), ("--time-zone", &mut new.time_zone)] {
        if let Some(value) = arguments.value(option) {
            value.clone_into(field);
        }
    }
    for (option, field) in
        [("--daily", &mut new.keep_daily), ("--weekly", &mut new.keep_weekly), ("--monthly", &mut new.keep_monthly)]
    {
        if let Some(value) = arguments.value(option) {
            *field = value
                .parse()
                .map_err(|_| Failure::new(format!("{option} takes a number of backups, not {value:?}")))?;
        }
    }

    let mut options = SettingsOptions::default();
    options.replace_key = arguments.has("--replace-key");

    let mut is_new_key = false;
    match (arguments.value("--destination"), arguments.value("--key-file")) {
        (None, None) if !options.replace_key => {}
        (Some("none"), None) => new.destination = None,
        (Some(url), Some(path)) => {
            is_new_key = !Path::new(path).exists();
            let is_same_place = present.destination.as_ref().is_some_and(|it| it.url == url.trim_end_matches('/'));
            if is_new_key && is_same_place && !options.replace_key {
                return Err(Failure::new(format!(
                    "{path} does not exist, and the backups at {url} have a key already: \
                     put the saved key into that file, or add --replace-key to make a new key for later backups"
                )));
            }

            let key = read_or_create_key(path).map_err(|err| Failure::new(format!("{path}: {err}")))?;
            new.destination = Some(Destination::from_vars(url, key.into(), context::variable));
        }
        _ => {
            return Err(Failure::new(
                "--destination and --key-file go together: without its saved key, no backup restores a lost cluster",
            ));
        }
    }

    if new != present {
        controller.configure_backups_with(&new, options).await?;
    }
    if let Some(path) = arguments.value("--key-file") {
        if is_new_key {
            output::message(&format!("Made a new key, and wrote it to {path}."));
        }
        if options.replace_key {
            output::message("Keep the old key too: the backups that were made before now need it.");
        }
        output::message(&format!(
            "Keep {path} outside of the cluster, for example in a password manager. The cluster never shows it."
        ));
    }
    Ok(())
}

/// The key is on this machine's disk before the cluster encrypts anything with it.
fn read_or_create_key(path: &str) -> std::io::Result<String> {
    if !Path::new(path).try_exists()? {
        AtomicFile::new(Path::new(path)).private().write(format!("{}\n", Key::generate()))?;
    }
    let text = text_file::read(path)?;
    let line = text.lines().find(|line| line.parse::<Key>().is_ok()).unwrap_or_default().trim();
    line.parse::<Key>().map(|_| line.to_owned())
}
