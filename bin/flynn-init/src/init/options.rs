//! Applies a job's options inside its container, where paths and users are those of the image.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use flynn_job_options::{COMMAND_PLACEHOLDER, EMPTY_VOLUMES, File, JobOptions, VARIABLE};
use flynn_types::init::InitConfig;

use super::accounts::Accounts;
use super::new_volume;

/// Takes the options out of the environment, and prepares the container for them. Errors are shown to the user.
pub(super) fn apply(config: &mut InitConfig) -> Result<JobOptions, String> {
    let mut options = JobOptions::of(&config.env)?;

    let accounts = Accounts::read();
    if !options.user.is_empty() {
        (config.uid, config.gid) = accounts.find_user(&options.user)?;
    }
    config.env.entry("HOME".to_owned()).or_insert_with(|| accounts.home_of(config.uid).to_owned());

    if config.env.remove(VARIABLE).is_none() {
        return Ok(options);
    }
    if config.args == [COMMAND_PLACEHOLDER] {
        config.args.clone_from(&options.args);
    }

    for path in config.env.remove(EMPTY_VOLUMES).unwrap_or_default().lines() {
        new_volume::fill(Path::new(path), config.uid, config.gid)
            .map_err(|err| format!("copy the image's files into the new volume at {path}: {err}"))?;
    }
    for (path, file) in std::mem::take(&mut options.files) {
        write_file(Path::new(&path), &file).map_err(|err| format!("write the mounted file {path}: {err}"))?;
    }

    if !options.working_dir.is_empty() {
        config.work_dir.clone_from(&options.working_dir);
        fs::create_dir_all(&config.work_dir).map_err(|err| format!("create {}: {err}", config.work_dir))?;
    }
    Ok(options)
}

fn write_file(path: &Path, file: &File) -> io::Result<()> {
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    fs::write(path, BASE64_STANDARD.decode(&file.base64).map_err(io::Error::other)?)?;
    fs::set_permissions(path, Permissions::from_mode(if file.is_executable { 0o755 } else { 0o644 }))
}
