//! A controller with its worker, a home directory, and the program.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use flynn_controller::{Config, Mode, serve};
use flynn_http::Client;
use flynn_test_postgres::Database;
use flynn_test_support::checkout;
use flynn_types::controller::{App, Release};
use flynn_types::image::Artifact;
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use sqlx::Connection as _;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

pub(crate) const KEY: &str = "test-key";
/// Domain of the cluster.
pub(crate) const DOMAIN: &str = "example.com";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CommandOutput {
    pub(crate) status: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl CommandOutput {
    /// Asserts status and output. Ids are masked as `UUID`, ages as `AGO`.
    #[track_caller]
    pub(crate) fn assert_eq(&self, status: i32, stdout: &str, stderr: &str) {
        let expected = Self { status, stdout: stdout.into(), stderr: stderr.into() };
        assert_eq!(Self { status: self.status, stdout: plain(&self.stdout), stderr: plain(&self.stderr) }, expected);
    }

    /// Asserts success and returns stdout.
    #[track_caller]
    pub(crate) fn data(self) -> String {
        assert_eq!(self.status, 0, "{self:?}");
        self.stdout
    }
}

/// Masks the parts that differ between runs.
fn plain(text: &str) -> String {
    let mut out = String::new();
    for line in text.split_inclusive('\n') {
        let mut rest = line;
        while let Some(at) = (0..rest.len()).find(|at| is_uuid(rest.get(*at..at + 36).unwrap_or_default())) {
            out += &rest[..at];
            out += "UUID";
            rest = &rest[at + 36..];
        }
        out += rest;
    }
    for age in ["Less than a second ago", "1 seconds ago", "2 seconds ago", "3 seconds ago"] {
        out = out.replace(&format!("{age}\n"), "AGO\n");
        // Other columns keep their width.
        out = out.replace(&format!("{age:<22}"), &format!("{:<22}", "AGO")).replace(age, "AGO");
    }
    out
}

fn is_uuid(text: &str) -> bool {
    text.len() == 36 && text.bytes().filter(|byte| *byte == b'-').count() == 4 && text.parse::<uuid::Uuid>().is_ok()
}

/// A user's home directory.
pub(crate) struct Home {
    pub(crate) directory: TempDir,
    /// Where commands run.
    pub(crate) work: PathBuf,
}

impl Home {
    pub(crate) fn new() -> Self {
        let directory = tempfile::tempdir().expect("a folder");
        let work = directory.path().join("work");
        std::fs::create_dir(&work).expect("a folder to work in");
        Self { directory, work }
    }

    pub(crate) fn config_path(&self) -> PathBuf {
        self.directory.path().join(".flynnrc")
    }

    pub(crate) fn config(&self) -> String {
        std::fs::read_to_string(self.config_path()).unwrap_or_default()
    }

    /// Writes a configuration with these clusters: name, URL of the controller, pin.
    pub(crate) fn add_clusters(&self, clusters: &[(&str, &str, &str)]) {
        let mut text = format!("default = \"{}\"\n", clusters[0].0);
        for (name, url, pin) in clusters {
            text += &format!("\n[[cluster]]\n  Name = \"{name}\"\n  Key = \"{KEY}\"\n");
            if !pin.is_empty() {
                text += &format!("  TLSPin = \"{pin}\"\n");
            }
            text += &format!(
                "  ControllerURL = \"{url}\"\n  GitURL = \"https://git.{name}.{DOMAIN}\"\n  ImageURL = \"\"\n"
            );
        }
        std::fs::write(self.config_path(), text).expect("write the configuration");
    }

    pub(crate) fn command(&self, words: &[&str]) -> tokio::process::Command {
        let mut command = tokio::process::Command::new(checkout::program("flynn"));
        command.args(words).env_clear().env("HOME", self.directory.path()).current_dir(&self.work).kill_on_drop(true);
        command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command
    }

    pub(crate) async fn flynn(&self, words: &[&str]) -> CommandOutput {
        self.flynn_with(words, &[], "").await
    }

    /// Runs `flynn` with environment variables and stdin.
    pub(crate) async fn flynn_with(&self, words: &[&str], variables: &[(&str, &str)], input: &str) -> CommandOutput {
        let mut command = self.command(words);
        command.envs(variables.iter().copied());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("start flynn");
        let mut stdin = child.stdin.take().expect("an input");
        let _ = stdin.write_all(input.as_bytes()).await; // not every command reads stdin
        drop(stdin);
        let result = tokio::time::timeout(flynn_test_support::timeout::seconds(60), child.wait_with_output()).await;
        let output = result.unwrap_or_else(|_| panic!("{words:?} does not end")).expect("an output");
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text");
        CommandOutput {
            status: output.status.code().unwrap_or(-1),
            stdout: text(output.stdout),
            stderr: text(output.stderr),
        }
    }

    /// Runs git in the directory where commands run.
    pub(crate) fn git(&self, words: &[&str]) -> String {
        let mut git = std::process::Command::new("git");
        git.args(words).current_dir(&self.work).env("HOME", self.directory.path()).env_remove("XDG_CONFIG_HOME");
        String::from_utf8(git.output().expect("run git").stdout).expect("text")
    }
}

/// A cluster without hosts, and a home in which it is configured as `default`.
pub(crate) struct Rig {
    pub(crate) home: Home,
    pub(crate) url: String,
    pub(crate) api: Client,
    _database: Database,
    _serving: [AbortOnDropHandle<()>; 3],
}

impl Rig {
    pub(crate) async fn start() -> Self {
        Self::start_with(|_| {}).await
    }

    pub(crate) async fn start_with(change: impl FnOnce(&mut Config)) -> Self {
        let database = Database::create(|options| async move {
            let mut connection = sqlx::PgConnection::connect_with(&options).await.expect("connect");
            flynn_controller::migrate(&mut connection).await.expect("migrate");
        })
        .await;
        let (listener, url) = listen().await;
        let mut config = Config { default_route_domain: DOMAIN.into(), ..Config::new(KEY) };
        change(&mut config);
        let shutdown = CancellationToken::new();
        let serving = serve(config, database.options(), listener, Mode::Standalone, shutdown.clone());
        let serving = AbortOnDropHandle::new(tokio::spawn(async move { serving.await.expect("serve") }));
        // A stub blob store that accepts deletions.
        let (listener, files) = listen().await;
        let router = axum::Router::new().fallback(|| async { http::StatusCode::OK });
        let blobstore =
            AbortOnDropHandle::new(tokio::spawn(async move { axum::serve(listener, router).await.expect("serve") }));
        let config = flynn_worker::Config {
            asks_for_login: false,
            controller: flynn_controller_client::Client::new(&url, KEY),
            blobstore: files,
            blobstore_key: None,
            slots: flynn_worker::SLOTS,
            version: "test".into(),
        };
        let working = flynn_worker::serve(config, database.options(), listen().await.0, None, shutdown.clone());
        let working = AbortOnDropHandle::new(tokio::spawn(async move { working.await.expect("work") }));
        let home = Home::new();
        home.add_clusters(&[("default", &url, "")]);
        let api = Client::new(&url).with_basic_auth(KEY);
        Self { home, url, api, _database: database, _serving: [serving, working, blobstore] }
    }

    pub(crate) async fn flynn(&self, words: &[&str]) -> CommandOutput {
        self.home.flynn(words).await
    }

    pub(crate) async fn send<T: DeserializeOwned>(&self, method: Method, path: &str, body: &Value) -> T {
        let what = format!("{method} {path}");
        self.api.send_json(method, path, body).await.unwrap_or_else(|err| panic!("{what}: {err}"))
    }

    pub(crate) async fn get(&self, path: &str) -> Value {
        self.api.get_json(path).await.unwrap_or_else(|err| panic!("GET {path}: {err}"))
    }

    pub(crate) async fn app(&self, name: &str) -> App {
        self.send(Method::POST, "/apps", &json!({ "name": name })).await
    }

    /// A release of an app with these parts and process types `web` and `worker`; it is the current one.
    pub(crate) async fn release(&self, app: &App, parts: Value) -> Release {
        let manifest = json!({
            "_type": "application/vnd.flynn.image.manifest.v1+json",
            "rootfs": [{ "platform": { "architecture": "amd64", "os": "linux" }, "layers": [{ "id": "l", "length": 5 }] }]
        });
        let uri = format!("http://blobstore.discoverd/{}.json", app.name);
        let artifact = json!({ "type": "flynn", "uri": uri, "manifest": manifest });
        let artifact: Artifact = self.send(Method::POST, "/artifacts", &artifact).await;
        let mut release = json!({
            "app_id": app.id,
            "artifacts": [artifact.id],
            "processes": { "web": { "args": ["serve"] }, "worker": { "args": ["work"] } },
        });
        let release_parts = release.as_object_mut().expect("an object");
        release_parts.extend(parts.as_object().cloned().unwrap_or_default());
        let release: Release = self.send(Method::POST, "/releases", &release).await;
        let path = format!("/apps/{}/release", app.id);
        let _: Value = self.send(Method::PUT, &path, &json!({ "id": release.id })).await;
        release
    }

    /// An app with a release.
    pub(crate) async fn shop(&self) -> (App, Release) {
        let app = self.app("shop").await;
        let release = self.release(&app, json!({ "env": { "A": "1", "B": "x=y" } })).await;
        (app, release)
    }

    /// Like [`Self::shop`], with a formation. No scheduler is there, so the app's deployments wait until they time out.
    pub(crate) async fn scaled_shop(&self) {
        self.shop().await;
        self.flynn(&["-a", "shop", "scale", "--no-wait", "web=1"]).await.data();
    }

    /// The current release of the app `shop`.
    pub(crate) async fn current(&self) -> Value {
        self.get("/apps/shop/release").await
    }
}

pub(crate) async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    (listener, url)
}

/// A file with this text in the directory where commands run.
pub(crate) fn file(directory: &Path, name: &str, text: &str) -> String {
    std::fs::write(directory.join(name), text).expect("write a file");
    name.to_owned()
}
