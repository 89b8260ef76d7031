//! A real PostgreSQL server for tests, from Debian's package.
//!
//! [`Database::create`] gives a test a database of its own. The first call in a process starts a server in a temporary
//! directory, on a Unix socket, as an unprivileged user; later ones share it. Databases are copies of a template, which
//! the caller prepares once for each build of the test program. [`DedicatedServer`] is one that a test may break.
//!
//! **Invariant:** nothing but the cached archives outlives the test. A supervising shell in its own session waits until the test process exits
//! or is killed, then stops the server and removes the directory.

#![forbid(unsafe_code)]

mod own;
mod template;

pub use own::{DedicatedServer, Limits};

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, OnceLock};

use flynn_test_support::install::ensure_installed;
use flynn_test_support::{timeout, wait};
use nix::sys::statvfs::statvfs;
use sqlx::postgres::{PgConnectOptions, PgConnection};
use sqlx::{AssertSqlSafe, Connection as _, Executor as _};
use tokio::sync::OnceCell;

/// The superuser that owns the databases.
const USER: &str = "flynn";
/// Unprivileged user that Debian's package makes: PostgreSQL refuses to run as root.
const ACCOUNT: &str = "postgres";
const SHARED_MEMORY: &str = "/dev/shm";
/// Enough for the data and the logs of the servers that run at once. Containers often have only 64 MB there.
const MIN_FREE_MEMORY_BYTES: u64 = 2 << 30;

/// A database for one test.
#[derive(Clone, Debug)]
pub struct Database {
    options: PgConnectOptions,
    name: String,
}

impl Database {
    /// A copy of the template, which `prepare` fills when it is needed for the first time. All calls in one test program must
    /// prepare the same.
    ///
    /// # Panics
    ///
    /// If the server cannot be started.
    pub async fn create<F: Future<Output = ()>>(prepare: impl FnOnce(PgConnectOptions) -> F) -> Self {
        static SERVER: OnceCell<Server> = OnceCell::const_new();
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let server = SERVER.get_or_init(|| async { Server::start(&template::archive(prepare).await) }).await;

        let name = format!("test_{}", NUMBER.fetch_add(1, Ordering::Relaxed));
        server
            .execute_as_admin(&format!("CREATE DATABASE {name} TEMPLATE {} STRATEGY FILE_COPY", template::NAME))
            .await;
        Self { options: server.options(&name), name }
    }

    /// An empty database.
    pub async fn empty() -> Self {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let server = Server::shared();
        let name = format!("empty_{}", NUMBER.fetch_add(1, Ordering::Relaxed));
        server.execute_as_admin(&format!("CREATE DATABASE {name} STRATEGY FILE_COPY")).await;
        Self { options: server.options(&name), name }
    }

    /// Wraps an existing database.
    pub fn at(options: PgConnectOptions) -> Self {
        let name = options.get_database().expect("options that name a database").to_owned();
        Self { options, name }
    }

    /// How to connect to it.
    pub fn options(&self) -> PgConnectOptions {
        self.options.clone()
    }

    /// A connection to it.
    ///
    /// # Panics
    ///
    /// When the server refuses.
    pub async fn connect(&self) -> PgConnection {
        PgConnection::connect_with(&self.options).await.expect("connect to the test's database")
    }

    /// Cuts all connections to it, as a failing server would.
    pub async fn cut_connections(&self) {
        let cut = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
            WHERE datname = $1 AND pid <> pg_backend_pid()";
        let mut connection = PgConnection::connect_with(&self.options.clone().database("postgres")).await;
        let connection = connection.as_mut().expect("connect to PostgreSQL");
        sqlx::query(cut).bind(&self.name).execute(connection).await.expect("cut connections");
    }
}

/// Makes a whole server read-only or writable, as a database peer does. Returns once its connections have the new setting.
pub async fn set_read_only(server: &PgConnectOptions, is_read_only: bool) {
    let value = if is_read_only { "on" } else { "off" };
    let writable = server.clone().options([("default_transaction_read_only", "off")]);
    let mut connection = PgConnection::connect_with(&writable).await.expect("connect to PostgreSQL");
    let statement = format!("ALTER SYSTEM SET default_transaction_read_only = {value}");
    connection.execute(AssertSqlSafe(statement)).await.expect("change the setting");
    connection.execute("SELECT pg_reload_conf()").await.expect("reload the settings");

    // That function only sends a signal. The server passes it on to the existing connections before it accepts another one.
    let has_reloaded = async || {
        let mut connection = PgConnection::connect_with(server).await.expect("connect to PostgreSQL");
        let select = sqlx::query_scalar("SHOW default_transaction_read_only");
        let setting: String = select.fetch_one(&mut connection).await.expect("read the setting");
        if setting == value { Ok(()) } else { Err(setting) }
    };
    wait::until("the server reads its settings", timeout::seconds(30), has_reloaded).await;
}

struct Server {
    /// Where the socket is.
    dir: PathBuf,
    /// Never written. It closes when this process exits, which stops the server.
    _stdin: std::process::ChildStdin,
}

impl Server {
    /// Returns the server of the empty databases.
    fn shared() -> &'static Self {
        static SERVER: OnceLock<Server> = OnceLock::new();
        static STARTING: Mutex<()> = Mutex::new(());
        let _one = STARTING.lock().expect("the server of the tests has started before");
        SERVER.get_or_init(|| Self::start(&data_archive()))
    }

    fn start(archive: &Path) -> Self {
        let programs = programs();
        let dir = create_server_dir();
        let mut supervisor = supervisor_with(archive);
        supervisor.args(change_to_account());
        supervisor.args(["sh", "-c", include_str!("hold.sh"), "hold"]).arg(&programs).arg(&dir);
        supervisor.current_dir(&dir).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let stdin = supervisor.spawn().expect("start setsid").stdin.take().expect("it was asked for");
        let server = Self { dir, _stdin: stdin };
        server.wait();
        server
    }

    /// Waits until the server accepts connections.
    fn wait(&self) {
        let deadline = std::time::Instant::now() + timeout::seconds(60);
        let ready = |dir: &Path| std::fs::read_to_string(dir.join("data/postmaster.pid")).unwrap_or_default();
        while !ready(&self.dir).contains("ready") {
            let log = || std::fs::read_to_string(self.dir.join("log")).unwrap_or_default();
            assert!(!self.dir.join("failed").exists(), "PostgreSQL does not start:\n{}", log());
            assert!(std::time::Instant::now() < deadline, "PostgreSQL is not ready in time:\n{}", log());
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
    }

    fn options(&self, database: &str) -> PgConnectOptions {
        PgConnectOptions::new().socket(&self.dir).username(USER).database(database)
    }

    async fn execute_as_admin(&self, sql: &str) {
        let mut connection =
            PgConnection::connect_with(&self.options("postgres")).await.expect("connect to PostgreSQL");
        connection.execute(AssertSqlSafe(sql)).await.unwrap_or_else(|err| panic!("{sql}: {err}"));
    }
}

/// Returns the words before a command that runs as the server's account. Other users than root run the server themselves.
fn change_to_account() -> Vec<String> {
    if !nix::unistd::Uid::effective().is_root() {
        return Vec::new();
    }
    vec!["setpriv".to_owned(), format!("--reuid={ACCOUNT}"), format!("--regid={ACCOUNT}"), "--init-groups".to_owned()]
}

/// Returns the archive of a new data directory. Hundreds of tests start a server, and `initdb` takes longer than
/// unpacking its result.
fn data_archive() -> PathBuf {
    let programs = programs();
    let dir = ensure_installed(&format!("postgres-{}-data", major_version()), |dir| {
        let mut initdb = Command::new("sh");
        initdb.args(["-ec", include_str!("initdb.sh"), "initdb"]).arg(&programs).arg(dir).arg(USER);
        initdb.args(change_to_account());
        initdb
    });
    dir.join("data.tar")
}

fn major_version() -> String {
    let programs = programs();
    programs.parent().and_then(Path::file_name).expect("the programs are in VERSION/bin").display().to_string()
}

/// Returns a folder in memory if that has room. Hundreds of tests each create and delete more than a thousand files.
fn parent_of_servers() -> PathBuf {
    let free_bytes = statvfs(SHARED_MEMORY).map_or(0, |stat| stat.blocks_available() * stat.fragment_size());
    if free_bytes >= MIN_FREE_MEMORY_BYTES { SHARED_MEMORY.into() } else { std::env::temp_dir() }
}

/// Creates a directory that only the server's account can access.
fn create_server_dir() -> PathBuf {
    let dir =
        tempfile::Builder::new().prefix("flynn-pg-").tempdir_in(parent_of_servers()).expect("make a folder").keep();
    if nix::unistd::Uid::effective().is_root() {
        let account = nix::unistd::User::from_name(ACCOUNT).ok().flatten();
        let account = account.unwrap_or_else(|| panic!("there is no user {ACCOUNT}: run script/setup"));
        nix::unistd::chown(&dir, Some(account.uid), Some(account.gid)).expect("give the folder away");
    }
    std::fs::set_permissions(&dir, std::fs::Permissions::from_mode(0o700)).expect("close the folder");
    dir
}

/// Returns a command that runs its arguments in a new session, with the archive open as descriptor 3. The server's account may not
/// be allowed to open that file.
fn supervisor_with(archive: &Path) -> Command {
    let mut command = Command::new("setsid");
    command.args(["sh", "-c", r#"exec "$@" 3<"$0""#]).arg(archive);
    command
}

/// Directory of the newest server's programs, which Debian does not put into the search path.
fn programs() -> PathBuf {
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let number = |path: &Path| path.file_name().and_then(|name| name.to_str()?.parse::<u32>().ok());
    let newest = versions.map(|entry| entry.path()).filter(|path| path.join("bin/initdb").exists());
    newest.max_by_key(|path| number(path)).expect("there is no PostgreSQL server: run script/setup").join("bin")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn databases_are_copies_of_the_template_and_apart() {
        let prepare = |options| async move {
            let mut connection = PgConnection::connect_with(&options).await.expect("connect");
            connection.execute("CREATE TABLE t (n int)").await.expect("create");
        };
        let (one, two) = (Database::create(prepare).await, Database::create(prepare).await);
        one.connect().await.execute("INSERT INTO t VALUES (1)").await.expect("insert");
        let count = async |database: &Database| {
            let mut connection = database.connect().await;
            sqlx::query_scalar::<_, i64>("SELECT count(*) FROM t").fetch_one(&mut connection).await.expect("count")
        };
        assert_eq!((count(&one).await, count(&two).await), (1, 0));
        let mut cut = one.connect().await;
        one.cut_connections().await;
        cut.execute("SELECT 1").await.expect_err("the connection is cut");
    }

    /// Reruns this test in a child process, kills that, and waits until the server is removed.
    #[test]
    fn the_server_of_a_killed_test_is_removed() {
        const MARKER: &str = "FLYNN_TEST_POSTGRES_CHILD";
        if let Ok(file) = std::env::var(MARKER) {
            std::fs::write(&file, Server::shared().dir.to_str().expect("a path of ours")).expect("write");
            std::fs::rename(&file, format!("{file}.done")).expect("rename");
            std::thread::sleep(std::time::Duration::from_secs(3600)); // until it is killed
        }
        let dir = tempfile::tempdir().expect("make a folder");
        let file = dir.path().join("server");
        let mut child = Command::new(std::env::current_exe().expect("this program"))
            .args(["--exact", "tests::the_server_of_a_killed_test_is_removed"])
            .env(MARKER, &file)
            .stdout(Stdio::null())
            .spawn()
            .expect("start this program");
        let deadline = std::time::Instant::now() + timeout::seconds(60);
        let wait = |done: &dyn Fn() -> bool, what: &str| {
            while !done() {
                assert!(std::time::Instant::now() < deadline, "{what}");
                std::thread::sleep(std::time::Duration::from_millis(20));
            }
        };
        let written = dir.path().join("server.done");
        wait(&|| written.exists(), "the server of the other process does not start");
        let data = PathBuf::from(std::fs::read_to_string(written).expect("read"));
        assert!(data.exists());
        child.kill().expect("kill");
        child.wait().expect("wait");
        wait(&|| !data.exists(), "the server of a killed process stays");
    }
}
