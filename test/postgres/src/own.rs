//! A dedicated server, for faults that must not affect other tests.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use sqlx::Connection as _;
use sqlx::postgres::{PgConnectOptions, PgConnection};

use super::{ACCOUNT, USER, change_to_account, create_server_dir, data_archive, programs, supervisor_with};

/// A server's resource limits.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub connections: u32,
    /// Size of the file system for its data. Requires root.
    pub disk_mb: Option<u32>,
}

impl Default for Limits {
    fn default() -> Self {
        Self { connections: 60, disk_mb: None }
    }
}

/// A server that a test may kill, restart and run out of space. It never outlives the test; neither does its
/// size-limited file system, which exists only in the supervisor's mount namespace.
#[derive(Debug)]
pub struct DedicatedServer {
    dir: PathBuf,
    commands: std::process::ChildStdin,
    commands_sent: u32,
}

impl DedicatedServer {
    /// # Panics
    ///
    /// If the server cannot be started.
    pub async fn start(limits: Limits) -> Self {
        let programs = programs();
        let dir = create_server_dir();
        let data = dir.join("data");
        std::fs::create_dir(&data).expect("make a folder");
        let root = nix::unistd::Uid::effective().is_root();
        let as_account = |supervisor: &mut Command| {
            if root {
                let account = nix::unistd::User::from_name(ACCOUNT).ok().flatten().expect("the account exists");
                nix::unistd::chown(&data, Some(account.uid), Some(account.gid)).expect("give the folder away");
            }
            supervisor.args(change_to_account());
        };
        let mut supervisor = supervisor_with(&data_archive());
        if let Some(size) = limits.disk_mb {
            assert!(root, "a disk of limited size takes root");
            // The directory can be removed only after the unmount, which needs root.
            let mount = format!(
                r#"trap '' HUP INT TERM
                mount -t tmpfs -o size={size}m,mode=0777 tmpfs "$0" && "$@"
                cd /; umount "$0"; rm -rf "${{0%/data}}""#
            );
            supervisor.args(["unshare", "--mount", "sh", "-c", &mount]).arg(&data);
        }
        as_account(&mut supervisor);
        supervisor.args(["sh", "-c", include_str!("own.sh"), "own"]).arg(&programs).arg(&dir);
        supervisor.arg(limits.connections.to_string()).current_dir(&dir);
        supervisor.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let commands = supervisor.spawn().expect("start setsid").stdin.take().expect("it was asked for");
        let server = Self { dir, commands, commands_sent: 0 };
        server.ready().await;
        server
    }

    /// How to connect to it.
    pub fn options(&self) -> PgConnectOptions {
        PgConnectOptions::new().socket(&self.dir).username(USER).database("postgres")
    }

    /// The socket that it listens on.
    pub fn socket(&self) -> PathBuf {
        self.dir.join(".s.PGSQL.5432")
    }

    /// Waits until the server accepts connections.
    pub async fn ready(&self) {
        let deadline = Instant::now() + flynn_test_support::timeout::seconds(60);
        while let Err(err) = PgConnection::connect_with(&self.options()).await {
            let log = || std::fs::read_to_string(self.dir.join("log")).unwrap_or_default();
            assert!(!self.dir.join("failed").exists(), "PostgreSQL does not start:\n{}", log());
            assert!(Instant::now() < deadline, "PostgreSQL is not ready in time: {err}\n{}", log());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Kills all server processes.
    pub async fn kill(&mut self) {
        self.send_command("kill").await;
    }

    /// Starts it, if it does not run.
    pub async fn start_again(&mut self) {
        self.send_command("start").await;
    }

    /// Uses up all free space on its disk.
    pub async fn fill_disk(&mut self) {
        self.send_command("fill").await;
    }

    /// Frees the space again.
    pub async fn free_disk(&mut self) {
        self.send_command("free").await;
    }

    async fn send_command(&mut self, command: &str) {
        writeln!(self.commands, "{command}").expect("the server's supervisor is running");
        self.commands_sent += 1;
        let done = || std::fs::read_to_string(self.dir.join("orders")).unwrap_or_default();
        let deadline = Instant::now() + flynn_test_support::timeout::seconds(60);
        while done().trim() != self.commands_sent.to_string() {
            assert!(Instant::now() < deadline, "{command} is not done in time");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}
