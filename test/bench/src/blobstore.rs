//! Compares the blob store with Debian's nginx and its WebDAV module: upload and download of a large file, on one disk.
//!
//! Unlike the blob store, nginx responds before the file is on disk. So the time to sync the file counts for both.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use flynn_harness::wait_until;
use flynn_test_postgres::Database;

use crate::fixture::runtime;
use crate::router::testbed::{ChildGuard, free_port, nginx, program, start};
use crate::table::{Series, Table};

const MIB: usize = 1024 * 1024;
const SIZE_MIB: usize = 1024;
/// Rounds of the large file, each with half a minute of a busy disk.
const ROUNDS: usize = 5;
/// Share of nginx's rate that is the goal.
const GOAL: f64 = 1.0;
const GOAL_OF_TWO: f64 = 0.5;
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// A file server under test.
struct Server {
    port: u16,
    /// The stored file, if the server responds before syncing it.
    unsynced_file: Option<PathBuf>,
    put: Series,
    get: Series,
    _running: ChildGuard,
}

pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    // Use this program's directory, because the temporary directory may be in memory.
    let dir = tempfile::tempdir_in(program("")?)?;
    let file = dir.path().join("file");
    write_noise(&file)?;
    let database = || runtime().block_on(Database::empty());
    let (alone, pair) = (database(), database());
    let mut servers = [
        peer(dir.path())?,
        ours(dir.path(), "volumes", "alone", &alone)?,
        ours(dir.path(), "volumes", "first", &pair)?,
        ours(dir.path(), "local", "local", &database())?,
        ours(dir.path(), "postgres", "postgres", &database())?,
    ];
    // Each volume counts as a host.
    let _second = ours(dir.path(), "volumes", "second", &pair)?;
    for round in 0..rounds.min(ROUNDS) {
        for (number, server) in servers.iter_mut().enumerate() {
            // The last two are shown, and not compared: twice is enough.
            if number < 3 || round < 2 {
                server.round(&file)?;
            }
        }
    }
    let [nginx, one, two, local, postgres] = &servers;
    table.compare_rate("blob store, one copy: PUT of 1 GiB, MB/s", &one.put, "nginx", &nginx.put, Some(GOAL));
    table.compare_rate("blob store, one copy: GET of 1 GiB, MB/s", &one.get, "nginx", &nginx.get, Some(GOAL));
    // Both copies go to the disk on which nginx writes one.
    table.compare_rate("blob store, two copies: PUT of 1 GiB, MB/s", &two.put, "nginx", &nginx.put, Some(GOAL_OF_TWO));
    table.compare_rate("blob store, two copies: GET of 1 GiB, MB/s", &two.get, "nginx", &nginx.get, Some(GOAL));
    table.compare_rate("blob store, folder: PUT of 1 GiB, MB/s", &local.put, "nginx", &nginx.put, None);
    table.compare_rate("blob store, folder: GET of 1 GiB, MB/s", &local.get, "nginx", &nginx.get, None);
    table.compare_rate("blob store, PostgreSQL: PUT of 1 GiB, MB/s", &postgres.put, "nginx", &nginx.put, None);
    table.compare_rate("blob store, PostgreSQL: GET of 1 GiB, MB/s", &postgres.get, "nginx", &nginx.get, None);
    Ok(())
}

impl Server {
    fn round(&mut self, file: &Path) -> anyhow::Result<()> {
        let url = format!("http://127.0.0.1:{}/file", self.port);
        let started_at = Instant::now();
        let upload = ["--upload-file", file.to_str().context("a path of ours")?];
        curl(&upload, &url)?;
        if let Some(stored) = &self.unsynced_file {
            File::open(stored)?.sync_all()?;
        }
        self.put.push(rate(started_at));
        let started_at = Instant::now();
        curl(&["--output", "/dev/null"], &url)?;
        self.get.push(rate(started_at));
        curl(&["--request", "DELETE"], &url)
    }
}

/// MB per second since then.
fn rate(started_at: Instant) -> f64 {
    #[expect(clippy::cast_precision_loss, reason = "a small number")]
    let megabytes = (SIZE_MIB * MIB) as f64 / 1e6;
    megabytes / started_at.elapsed().as_secs_f64()
}

fn curl(options: &[&str], url: &str) -> anyhow::Result<()> {
    let output = Command::new("curl").args(["-sS", "--fail"]).args(options).arg(url).output().context("run curl")?;
    ensure!(output.status.success(), "{options:?} {url}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Writes random data, which cannot be compressed or deduplicated.
fn write_noise(path: &Path) -> anyhow::Result<()> {
    let mut random = File::open("/dev/urandom")?;
    let mut file = File::create(path)?;
    let mut piece = vec![0; MIB];
    for _ in 0..SIZE_MIB {
        random.read_exact(&mut piece)?;
        file.write_all(&piece)?;
    }
    Ok(file.sync_all()?)
}

fn peer(dir: &Path) -> anyhow::Result<Server> {
    let port = free_port()?;
    let files = dir.join("www");
    std::fs::create_dir(&files)?;
    let inside = format!(
        "sendfile on; client_max_body_size 0;
        server {{ listen 127.0.0.1:{port}; root {}; location / {{ dav_methods PUT DELETE; }} }}",
        files.display()
    );
    let running = nginx(dir, "nginx", 1, &inside)?;
    Server::ready(port, Some(files.join("file")), running)
}

fn ours(dir: &Path, backend: &str, name: &str, database: &Database) -> anyhow::Result<Server> {
    let port = free_port()?;
    let database = database.options();
    let mut command = Command::new(program("flynn-system")?);
    for kind in ["local", "volumes"] {
        let variable = format!("BACKEND_{}", kind.to_uppercase());
        command.env(&variable, format!("backend={kind}")).env(variable + "_PATH", dir.join(format!("{name}-{kind}")));
    }
    command.arg("blobstore");
    command.env("DEFAULT_BACKEND", backend).env("PORT", port.to_string()).env("PGUSER", "flynn");
    command.env("PGHOST", database.get_socket().context("a socket")?);
    command.env("PGDATABASE", database.get_database().context("a name")?);
    Server::ready(port, None, start(dir, &mut command)?)
}

impl Server {
    fn ready(port: u16, unsynced_file: Option<PathBuf>, running: ChildGuard) -> anyhow::Result<Self> {
        wait_until(START_TIMEOUT, &format!("port {port} is open"), || TcpStream::connect(("127.0.0.1", port)))?;
        Ok(Self { port, unsynced_file, put: Series::default(), get: Series::default(), _running: running })
    }
}
