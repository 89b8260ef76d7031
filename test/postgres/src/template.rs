//! Keeps a data directory with the prepared template, so that only the first test of a program has to run the migrations.
//!
//! The archive lies beside the test program. That program contains the migrations, so a newer one prepares a new archive.

use std::fs::{File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use flynn_test_support::timeout::seconds;
use flynn_test_support::wait;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use sqlx::postgres::PgConnectOptions;

use super::{Server, data_archive, major_version};

pub(crate) const NAME: &str = "template_of_tests";
/// Migrations store times, such as that of the first backup. Tests expect those of a new cluster.
const MAX_AGE: Duration = Duration::from_secs(3600);

/// Returns the archive of a data directory that has the database [`NAME`], as `prepare` has filled it.
pub(crate) async fn archive<F: Future<Output = ()>>(prepare: impl FnOnce(PgConnectOptions) -> F) -> PathBuf {
    let program = std::env::current_exe().expect("this program has a path");
    let archive = program.with_extension(format!("template-{}.tar", major_version()));

    let lock = File::create(program.with_extension("template.lock")).expect("the folder of the tests is writable");
    lock.lock().expect("wait for the test that prepares the template");
    let modified = |path: &Path| path.metadata().and_then(|metadata| metadata.modified()).ok();
    let oldest_usable = modified(&program).max(Some(SystemTime::now() - MAX_AGE));
    if modified(&archive) > oldest_usable {
        return archive;
    }

    let server = Server::start(&data_archive());
    server.execute_as_admin(&format!("CREATE DATABASE {NAME}")).await;
    prepare(server.options(NAME)).await;

    let data = server.dir.join("data");
    shut_down(&data).await;

    let unfinished = program.with_extension("template.new");
    let mut tar = Command::new("tar");
    tar.args(["--create", "--file"]).arg(&unfinished).arg("--directory").arg(&data).arg(".");
    assert!(tar.status().expect("run tar").success(), "cannot pack {}", data.display());
    std::fs::set_permissions(&unfinished, Permissions::from_mode(0o644))
        .expect("let the server's account read the archive");
    std::fs::rename(unfinished, &archive).expect("name the archive");
    archive
}

/// After a clean shutdown, the copies of the directory start without a recovery.
async fn shut_down(data: &Path) {
    let pid_file = data.join("postmaster.pid");
    let text = std::fs::read_to_string(&pid_file).expect("the server runs");
    let pid = text.lines().next().and_then(|line| line.parse().ok()).expect("the first line has the process id");

    kill(Pid::from_raw(pid), Signal::SIGINT).expect("stop the server");
    wait::until("the server has stopped", seconds(60), async || !pid_file.exists()).await;
}
