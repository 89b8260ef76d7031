//! Apps use PostgreSQL, Redis, MySQL and MongoDB in instances.

mod everyday;
mod faults;
mod first_steps;
mod maintenance;
mod mongodb;
mod moves;
mod pool;
mod upgrades;

use std::path::Path;

use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Platform};

use crate::users_push_code::Repository;

const IMAGES: &[&str] = flynn_scenarios::DatabaseApp::IMAGES;

/// Bootstraps a new cluster, or the one of a backup.
pub(crate) fn cluster(options: ClusterOptions, images: &[&str], backup: Option<&Path>) -> Platform {
    let platform = Platform::hosts_with_engines(options, images).unwrap();
    let mut bootstrap = platform.bootstrap_command().unwrap();
    if let Some(backup) = backup {
        bootstrap.arg("--from-backup").arg(backup);
    }

    let output = bootstrap.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    platform
}

pub(crate) fn psql(shell: &Repository<'_>, app: &str, query: &str) -> String {
    std::fs::write(shell.dir().join("query.sql"), query).unwrap();
    shell.run(&format!("flynn -a {app} pg psql -- -qAt -v ON_ERROR_STOP=1 <query.sql")).trim().to_owned()
}

pub(crate) fn wait_for_output(shell: &Repository<'_>, line: &str, expected: &str) {
    let check = || match shell.attempt(line) {
        (_, output) if output.trim() == expected => Ok(()),
        (_, output) => Err(output),
    };
    wait_until(CHANGE_TIMEOUT, line, check)
        .unwrap_or_else(|err| panic!("{err:#}\n{}", shell.attempt("flynn -a controller log -n 30").1));
}
