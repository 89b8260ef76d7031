//! `flynn-system blobstore` loses nothing when it is killed during an upload or a migration.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use flynn_test_buckets::{Bucket, CloudProvider};
use flynn_test_postgres::Database;
use flynn_test_support::checkout;

/// New contents go to `backend`. One of the backends is a directory.
fn command(database: &Database, backend: &str, folder: &Path) -> Command {
    let options = database.options();
    let socket = options.get_socket().expect("a folder").to_str().expect("a path of ours");
    let mut command = Command::new(checkout::program("flynn-system"));
    command.arg("blobstore").env_clear();
    command.envs([("PGHOST", socket), ("PGUSER", "flynn"), ("BACKEND", "local"), ("DEFAULT_BACKEND", backend)]);
    command.env("PGDATABASE", options.get_database().expect("a name")).env("LOCAL_PATH", folder);
    command
}

/// Killed on drop.
struct Program {
    child: Child,
    port: u16,
}

impl Program {
    fn start(database: &Database, backend: &str, folder: &Path) -> Self {
        Self::run(command(database, backend, folder))
    }

    fn run(mut command: Command) -> Self {
        let port = flynn_test_support::port::reserve();
        let child = command.env("PORT", port.to_string()).spawn().expect("start flynn-system");
        let program = Self { child, port };
        let limit = flynn_test_support::timeout::seconds(60);
        flynn_test_support::timeout::wait_until("the blob store answers", limit, Duration::from_millis(20), || {
            program.request("GET /.well-known/status HTTP/1.0\r\n\r\n")?.contains("healthy").then_some(())
        });
        program
    }

    fn request(&self, text: &str) -> Option<String> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).ok()?;
        stream.write_all(text.as_bytes()).ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        Some(response)
    }

    /// SIGKILL.
    fn kill(&mut self) {
        self.child.kill().expect("kill");
        self.child.wait().expect("wait");
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[tokio::test]
async fn a_kill_during_an_upload_leaves_the_old_content() {
    for backend in ["postgres", "local"] {
        let database = Database::empty().await;
        let folder = tempfile::tempdir().expect("a folder");
        let mut program = Program::start(&database, backend, folder.path());
        let put = |content: &str| format!("PUT /f HTTP/1.0\r\ncontent-length: {}\r\n\r\n{content}", content.len());
        let stored = program.request(&put("old")).expect("an answer");
        assert!(stored.starts_with("HTTP/1.0 200"), "{stored}");
        let mut upload = TcpStream::connect(("127.0.0.1", program.port)).expect("connect");
        upload.write_all(b"PUT /f HTTP/1.1\r\nhost: x\r\ncontent-length: 9000000\r\n\r\n").expect("write");
        upload.write_all(&vec![b'x'; 8_000_000]).expect("write");
        program.kill();
        let program = Program::start(&database, backend, folder.path());
        let response = program.request("GET /f HTTP/1.0\r\n\r\n").expect("an answer");
        assert!(response.starts_with("HTTP/1.0 200") && response.ends_with("\r\n\r\nold"), "{backend}: {response}");
        let stored = program.request(&put("new")).expect("an answer");
        assert!(stored.starts_with("HTTP/1.0 200"), "{backend}: {stored}");
        let response = program.request("GET /f HTTP/1.0\r\n\r\n").expect("an answer");
        assert!(response.ends_with("\r\n\r\nnew"), "{backend}: {response}");
    }
}

/// Runs a command and kills it once it has reported `files` files. Returns whether it succeeded before that.
fn migrate(command: &mut Command, files: usize) -> bool {
    let child = command.args(["migrate", "--delete", "--concurrency", "2"]).stdout(Stdio::piped()).spawn();
    let mut child = child.expect("start flynn-system");
    let lines = BufReader::new(child.stdout.take().expect("it was asked for")).lines().map_while(Result::ok);
    let reported = lines.filter(|line| line.contains("] Moving /")).take(files).count();
    if reported == files {
        let _ = child.kill();
    }
    child.wait().expect("wait").success()
}

#[tokio::test]
async fn a_migration_that_is_killed_again_and_again_loses_nothing() {
    let database = Database::empty().await;
    let folder = tempfile::tempdir().expect("a folder");
    let program = Program::start(&database, "postgres", folder.path());
    let content = |number: u32| number.to_string().repeat(2_000_000);
    for number in 0..12 {
        let content = content(number);
        let head = format!("PUT /{number} HTTP/1.0\r\ncontent-length");
        let stored = program.request(&format!("{head}: {}\r\n\r\n{content}", content.len())).expect("an answer");
        assert!(stored.starts_with("HTTP/1.0 200"), "{stored}");
    }
    let all_there = || {
        for number in 0..12 {
            let response = program.request(&format!("GET /{number} HTTP/1.0\r\n\r\n")).expect("an answer");
            let (head, body) = response.split_once("\r\n\r\n").expect("a head");
            assert!(head.starts_with("HTTP/1.0 200") && body == content(number), "/{number}: {head}");
        }
    };
    for backend in ["local", "postgres", "local"] {
        // Files in transit at the kill are copied again.
        let mut kills = 0;
        while !migrate(&mut command(&database, backend, folder.path()), 4) {
            kills += 1;
            assert!(kills < 30, "it does not come to an end");
            all_there();
        }
        assert!(kills > 1, "it was killed {kills} times");
        all_there();
    }
    // Two days later.
    let mut connection = database.connect().await;
    let expire = sqlx::query("UPDATE files SET deleted_at = now() WHERE deleted_at > now()");
    expire.execute(&mut connection).await.expect("SQL");
    let output = command(&database, "local", folder.path()).arg("cleanup").output().expect("start flynn-system");
    let reported = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && reported.ends_with(" 0 could not be removed.\nDone.\n"), "{reported}");
    let shelves = std::fs::read_dir(folder.path()).expect("a folder").map(|entry| entry.expect("an entry").path());
    let contents: usize = shelves.map(|shelf| std::fs::read_dir(shelf).expect("a folder").count()).sum();
    let large_objects = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM pg_largeobject_metadata");
    assert_eq!((contents, large_objects.fetch_one(&mut connection).await.expect("SQL")), (12, 0));
    all_there();
}

#[tokio::test]
async fn a_bucket_of_google_needs_no_key_on_a_machine_with_a_service_account() {
    let bucket =
        tokio::task::spawn_blocking(|| Bucket::create(CloudProvider::Gcs, "attached")).await.expect("a bucket");
    let database = Database::empty().await;
    let folder = tempfile::tempdir().expect("a folder");
    let metadata = format!("127.0.0.1:{}", Bucket::metadata_port());
    let mut command = command(&database, "gcs", folder.path());
    command.envs([("BACKEND", "gcs"), ("GCS_BUCKET", &*bucket.name), ("GCS_ATTACHED_SERVICE_ACCOUNT", "true")]);
    command.env("GCS_ENDPOINT", bucket.endpoint(bucket.port()));
    // Set both, so that only the mock is contacted.
    command.envs([("GCE_METADATA_HOST", &metadata), ("GCE_METADATA_IP", &metadata)]);
    let program = Program::run(command);
    let stored = program.request("PUT /f HTTP/1.0\r\ncontent-length: 3\r\n\r\nnew").expect("an answer");
    assert!(stored.starts_with("HTTP/1.0 200"), "{stored}");
    let response = program.request("GET /f HTTP/1.0\r\n\r\n").expect("an answer");
    assert!(response.starts_with("HTTP/1.0 200") && response.ends_with("\r\n\r\nnew"), "it passes through: {response}");
    assert_eq!(bucket.objects(), 1);
}

#[test]
fn invalid_commands_are_reported() {
    let output = Command::new(checkout::program("flynn-system")).args(["blobstore", "copy", "--all"]).output();
    let output = output.expect("start flynn-system");
    let reported = String::from_utf8_lossy(&output.stderr);
    let message = "error: copy is not a flynn-blobstore command. See 'flynn-blobstore help'\n";
    assert!(output.status.code() == Some(1) && reported.ends_with(message), "{reported}");
}

#[test]
fn invalid_variables_are_reported() {
    for (name, value, message) in [
        ("PGHOST", "", "neither FLYNN_POSTGRES nor PGHOST says where the database is"),
        ("PORT", "x", "PORT is not a port number"),
        ("BACKEND", "tape", "unknown backend \"tape\" for tape"),
        ("BACKEND", "s3", "the backend s3 needs bucket"),
        ("DEFAULT_BACKEND", "x", "unknown default backend \"x\""),
    ] {
        let output = Command::new(checkout::program("flynn-system"))
            .arg("blobstore")
            .env_clear()
            .env("PGHOST", "/nowhere")
            .env(name, value)
            .output()
            .expect("start flynn-system");
        let reported = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && reported.contains(message), "{name}={value:?}: {reported}");
    }
}
