//! Which code a queued build gets from a real git server.

use std::os::fd::OwnedFd;
use std::process::Command;

use flynn_build_env::BuildEnv;
use flynn_types::controller::App;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use super::unchanged_folder;
use crate::build::source_tar::SourceTar;
use crate::git::export_commit::{self, GitLocation, RemoteAccess, SourceError};

/// `commit FILE TEXT` commits a file with that text.
const COMMIT: &str = "commit() { echo $2 >$1; git add $1; git -c user.name=P -c user.email=p@localhost commit -qm x; }";

/// Serves the repository `site` and its siblings.
struct GitServer {
    dir: TempDir,
    url: String,
    _serving: AbortOnDropHandle<()>,
}

impl GitServer {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("site")).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("git://{}/site", listener.local_addr().unwrap());

        let base = format!("--base-path={}", dir.path().display());
        let serving = tokio::spawn(async move {
            while let Ok((connection, _)) = listener.accept().await {
                let connection = connection.into_std().unwrap();
                connection.set_nonblocking(false).unwrap();
                let socket = OwnedFd::from(connection);
                let mut daemon = tokio::process::Command::new("git");
                daemon.args(["daemon", "--inetd", "--export-all", "--log-destination=none", &base]);
                daemon.stdin(socket.try_clone().unwrap()).stdout(socket).status().await.unwrap();
            }
        });

        let server = Self { dir, url, _serving: AbortOnDropHandle::new(serving) };
        server.run("git init -q -b main; commit page old");
        server
    }

    fn run(&self, script: &str) -> String {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("{COMMIT}; {script}")]).current_dir(self.dir.path().join("site"));
        let output = shell.output().unwrap();
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }
}

/// Returns a file of the code that a build of this branch, tag or commit gets.
async fn fetch_file(url: &str, reference: &str, file: &str) -> Result<String, SourceError> {
    let (dir, build_env) = (tempfile::tempdir()?, BuildEnv::default());
    let access = RemoteAccess { key: "", hosts: "", first_keys: None, build_env: &build_env, rules: None };
    let commit = export_commit::fetch_head(url, reference, dir.path(), access).await?;

    let tar = dir.path().join("source.tar");
    export_commit::write(&GitLocation::fetched(dir.path(), url), &commit, &tar, access).await?;
    Ok(SourceTar::open(&tar)?.text(file.as_ref()).unwrap().trim().to_owned())
}

#[tokio::test]
async fn deploying_a_branch_ignores_a_tag_of_its_name() {
    let server = GitServer::start().await;
    server.run("git tag main; git tag v1; commit page new");

    for (reference, page) in
        [("main", "new"), ("refs/heads/main", "new"), ("", "new"), ("v1", "old"), ("refs/tags/main", "old")]
    {
        assert_eq!(fetch_file(&server.url, reference, "page").await.unwrap(), page, "{reference}");
    }
    assert!(fetch_file(&server.url, "refs/heads/v1", "page").await.is_err());
}

#[tokio::test]
async fn deploying_a_commit_works_after_its_branch_has_moved_on() {
    let server = GitServer::start().await;
    let commit = server.run("git rev-parse HEAD; commit page new");

    assert_eq!(fetch_file(&server.url, &commit, "page").await.unwrap(), "old");
    assert!(matches!(fetch_file(&server.url, &"a".repeat(40), "page").await, Err(SourceError::NoCommit(_))));
}

#[tokio::test]
async fn deploying_from_an_address_resolves_relative_submodules() {
    let server = GitServer::start().await;
    server.run(
        "git init -q ../parts; (cd ../parts; commit part wheel)
        git -c protocol.file.allow=always submodule add -q ../parts parts; commit page new",
    );

    assert_eq!(fetch_file(&server.url, "main", "parts/part").await.unwrap(), "wheel");
}

#[tokio::test]
async fn deploying_a_private_repository_by_http_gives_advice() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/site.git", listener.local_addr().unwrap());
    let refusal = (http::StatusCode::UNAUTHORIZED, [("www-authenticate", "Basic")], "");
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(refusal)).into_future());

    let err = fetch_file(&url, "main", "page").await.unwrap_err().advise_if_private("use SSH");

    assert!(err.to_string().starts_with("a repository is private, or does not exist: use SSH\n"), "{err}");
}

#[tokio::test]
async fn a_push_to_another_folder_leaves_the_app_alone() {
    let server = GitServer::start().await;
    let site = server.dir.path().join("site");
    let meta = [("build.folder", "api"), ("build.dockerfile", "Dockerfile.api")];
    let app = App { meta: meta.map(|(key, value)| (key.to_owned(), value.to_owned())).into(), ..App::default() };
    let digest_after = async |script: &str| {
        server.run(script);
        unchanged_folder::digest(&GitLocation::in_dir(&site), "HEAD", &app).await
    };

    let first = digest_after("mkdir api; commit api/code one").await.unwrap();
    assert_eq!(digest_after("commit page new").await.unwrap(), first);
    let second = digest_after("commit api/code two").await.unwrap();
    assert_ne!(second, first);
    assert_ne!(digest_after("commit Dockerfile.api FROM").await.unwrap(), second);
    assert_eq!(digest_after("ln -s ../page api/link; commit api/link newer").await, None);
}
