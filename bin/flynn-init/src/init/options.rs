//! Applies a job's options inside its container, where paths and users are those of the image.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use flynn_job_options::{COMMAND_PLACEHOLDER, EMPTY_VOLUMES, File, JobOptions, VARIABLE};
use flynn_types::init::InitConfig;

use super::new_volume;

/// Takes the options out of the environment, and prepares the container for them. Errors are shown to the user.
pub(super) fn apply(config: &mut InitConfig) -> Result<JobOptions, String> {
    let mut options = JobOptions::of(&config.env)?;
    if config.env.remove(VARIABLE).is_none() {
        return Ok(options);
    }

    if config.args == [COMMAND_PLACEHOLDER] {
        config.args.clone_from(&options.args);
    }

    let [users, groups] = ["/etc/passwd", "/etc/group"].map(|path| fs::read_to_string(path).unwrap_or_default());
    if !options.user.is_empty() {
        (config.uid, config.gid) = find_user(&options.user, &users, &groups)?;
    }
    let has_default_home = config.env.get("HOME").is_none_or(|home| home == "/");
    if options.like_docker
        && has_default_home
        && let Some([_, _, _, _, _, home, ..]) = find_entry(&users, &config.uid.to_string()).as_deref()
    {
        config.env.insert("HOME".to_owned(), (*home).to_owned());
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

/// Returns the fields of the line in `/etc/passwd` or `/etc/group` that has this name or number.
fn find_entry<'a>(table: &'a str, name_or_id: &str) -> Option<Vec<&'a str>> {
    let mut entries = table.lines().map(|line| line.split(':').collect::<Vec<_>>());
    entries.find(|fields| fields.len() >= 4 && (fields[0] == name_or_id || fields[2] == name_or_id))
}

/// As in Docker, a number needs no entry, and a user without an entry has root's group.
fn find_user(text: &str, users: &str, groups: &str) -> Result<(u32, u32), String> {
    let (user, group) = text.split_once(':').unwrap_or((text, ""));
    let (uid, mut gid) = find_entry(users, user).map_or((user, "0"), |fields| (fields[2], fields[3]));
    if !group.is_empty() {
        gid = find_entry(groups, group).map_or(group, |fields| fields[2]);
    }

    let uid = uid.parse().map_err(|_| format!("the image has no user {user:?}"))?;
    let gid = gid.parse().map_err(|_| format!("the image has no group {group:?}"))?;
    Ok((uid, gid))
}

fn write_file(path: &Path, file: &File) -> io::Result<()> {
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    fs::write(path, BASE64_STANDARD.decode(&file.base64).map_err(io::Error::other)?)?;
    fs::set_permissions(path, Permissions::from_mode(if file.is_executable { 0o755 } else { 0o644 }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_named_as_in_docker() {
        let (users, groups) = ("root:x:0:0::/root:/bin/sh\nnode:x:1000:1001::/home/node:/bin/sh", "staff:x:50:");
        for (text, expected) in [
            ("node", Ok((1000, 1001))),
            ("1000", Ok((1000, 1001))),
            ("node:staff", Ok((1000, 50))),
            ("7", Ok((7, 0))),
            ("7:8", Ok((7, 8))),
            ("ann", Err("the image has no user \"ann\"")),
            ("node:wheel", Err("the image has no group \"wheel\"")),
        ] {
            assert_eq!(find_user(text, users, groups), expected.map_err(str::to_owned), "{text}");
        }
    }
}
