//! Exports a pushed or fetched commit as a tar for the build.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use flynn_build_env::BuildEnv;
use flynn_dockerfile::Repository;
use flynn_tasks::blocking;
use tempfile::TempDir;
use tokio::process::Command;

use super::gate::Gate;
use crate::git::repository_store;
use crate::git::{self, GitError};

/// The environment variables that locate the repository's objects and the quarantined ones in a hook (githooks(5)).
const OBJECT_DIR_VARS: [&str; 2] = ["GIT_OBJECT_DIRECTORY", "GIT_ALTERNATE_OBJECT_DIRECTORIES"];

/// The depth of the first fetch.
const SHALLOW_DEPTH: &str = "--depth=50";
/// Unlike `--unshallow`, this also works if the clone is already complete (git-fetch(1)).
const FULL_DEPTH: &str = "--depth=2147483647";

/// The URL prefixes that Dockerfiles may use.
const REMOTE_PREFIXES: [&str; 5] = ["https://", "http://", "ssh://", "git://", "git@"];

/// git prints one of these when a server asks for credentials, or refuses them.
const REFUSALS: [&str; 5] = [
    "could not read Username",
    "could not read Password",
    "Authentication failed",
    "Permission denied (publickey",
    // GitHub's answer to the deploy key of another repository.
    "Repository not found",
];

/// The SSH credentials and proxy settings for fetching repositories. Not `Debug`, because it holds the exposed key.
#[derive(Clone, Copy)]
pub(crate) struct RemoteAccess<'a> {
    pub(crate) key: &'a str,
    pub(crate) hosts: &'a str,
    /// Without `hosts`, SSH uses this `known_hosts` file, and adds the key of an unknown server instead of refusing it.
    pub(crate) first_keys: Option<&'a Path>,
    pub(crate) build_env: &'a BuildEnv,
    /// The controller, and the app whose network rules hold.
    pub(crate) rules: Option<(&'a flynn_controller_client::Client, &'a str)>,
}

/// Why the source code cannot be exported.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    #[error(transparent)]
    Git(#[from] GitError),
    #[error("cannot fetch from {0}")]
    Unreachable(String),
    #[error("write the source files")]
    Files(#[from] io::Error),
    #[error("{0} is not the address of a git repository: https://…, ssh://… or git@…")]
    NotRemote(String),
    #[error("{url} has the commit {commit}, not {expected}")]
    CommitMismatch { url: String, expected: String, commit: String },
    #[error(
        "the submodule {name} has the relative address {url}, which only the original server can resolve: write it in full in .gitmodules"
    )]
    RelativeSubmodule { name: String, url: String },
    #[error("the branch {branch} has no {revision}")]
    NoRevision { revision: String, branch: String },
    #[error("the repository no longer has the commit {0}: `flynn deploy git` deploys the newest commit of a branch")]
    NoCommit(String),
    #[error("a repository is private, or does not exist: {advice}\n{stderr}")]
    Private { advice: &'static str, stderr: String },
    #[error("cannot read or store the SSH keys of git servers")]
    HostKeys(#[source] flynn_controller_client::ClientError),
    /// Has the fingerprint of the new key in parentheses, if SSH has printed it.
    #[error(
        "the git server shows another SSH key{0} than at the first fetch, so it may be an impostor. If its operator has \
         changed the key, run `flynn repository forget-hosts` and deploy again"
    )]
    ChangedHostKey(String),
}

impl SourceError {
    /// Adds the advice if a server has refused access.
    pub(crate) fn advise_if_private(self, advice: &'static str) -> Self {
        match self {
            Self::Git(GitError::Failed { stderr, .. }) if REFUSALS.iter().any(|text| stderr.contains(text)) => {
                Self::Private { advice, stderr }
            }
            other => other,
        }
    }

    fn explain_changed_key(self) -> Self {
        match self {
            Self::Git(GitError::Failed { stderr, .. }) if stderr.contains("Host key verification failed") => {
                let fingerprint = stderr.split_whitespace().find(|word| word.starts_with("SHA256:"));
                Self::ChangedHostKey(
                    fingerprint.map(|it| format!(" ({})", it.trim_end_matches('.'))).unwrap_or_default(),
                )
            }
            other => other,
        }
    }

    fn git_has_printed(&self, text: &str) -> bool {
        matches!(self, Self::Git(GitError::Failed { stderr, .. }) if stderr.contains(text))
    }
}

/// The repository that holds a commit.
#[derive(Clone, Debug)]
pub(crate) struct GitLocation<'a> {
    /// `None` in a git hook, where the environment locates the repository.
    dir: Option<&'a Path>,
    /// Object directories, separated by colons.
    objects: String,
    /// The address that the commit was fetched from. A pushed commit has none.
    url: Option<&'a str>,
}

impl<'a> GitLocation<'a> {
    pub(crate) fn in_hook(vars: &dyn Fn(&str) -> Option<String>) -> Self {
        let objects: Vec<_> = OBJECT_DIR_VARS.iter().filter_map(|name| vars(name)).collect();
        Self { dir: None, objects: objects.join(":"), url: None }
    }

    /// The repository whose `.git` is in `dir`.
    pub(crate) fn in_dir(dir: &'a Path) -> Self {
        Self { dir: Some(dir), objects: dir.join(".git/objects").display().to_string(), url: None }
    }

    /// Like [`Self::in_dir`], for a copy of the repository at `url`.
    pub(crate) fn fetched(dir: &'a Path, url: &'a str) -> Self {
        Self { url: Some(url), ..Self::in_dir(dir) }
    }

    pub(crate) fn is_in_hook(&self) -> bool {
        self.dir.is_none()
    }

    /// Returns the first line of a commit's message.
    pub(crate) async fn subject(&self, commit: &str) -> String {
        self.git(&["log", "-1", "--format=%s", commit]).await.unwrap_or_default()
    }

    pub(crate) async fn git(&self, arguments: &[&str]) -> Result<String, GitError> {
        match self.dir {
            Some(dir) => git::output(dir, arguments).await,
            None => git::output_in_hook(arguments).await,
        }
    }
}

/// A commit in a remote repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// As `git clone` takes it.
    pub url: String,
    pub branch: String,
    /// A commit of the branch, in any form that `git rev-parse` accepts.
    pub revision: String,
}

/// Runs git in a scratch directory, with SSH credentials.
struct ScratchGit<'a> {
    dir: &'a Path,
    /// Directories with objects that need no fetching.
    objects: &'a str,
    ssh: String,
    env: BTreeMap<String, String>,
    gate: Option<Gate>,
    trusts_first_keys: bool,
    _keys: TempDir,
}

impl<'a> ScratchGit<'a> {
    async fn new(dir: &'a Path, objects: &'a str, access: RemoteAccess<'_>) -> io::Result<Self> {
        let keys = tempfile::tempdir()?;
        let mut ssh = ssh_command(access, &keys)?;
        let mut env = access.build_env.variables(keys.path())?;

        let mut gate = None;
        if let Some((controller, app)) = access.rules {
            let opened = Gate::open(controller.confine(flynn_http::Egress::default(), app)).await?;
            gate.insert(opened).configure(&mut env, &mut ssh, keys.path())?;
        }
        let trusts_first_keys = access.hosts.is_empty() && access.first_keys.is_some();
        Ok(Self { dir, objects, ssh, env, gate, trusts_first_keys, _keys: keys })
    }

    async fn git(&self, arguments: &[&str]) -> Result<String, SourceError> {
        let mut command = Command::new("git");
        // Inside a hook, these would point to the pushed repository.
        for name in OBJECT_DIR_VARS.iter().chain(&["GIT_DIR", "GIT_QUARANTINE_PATH"]) {
            command.env_remove(name);
        }
        command.args(arguments).current_dir(self.dir).envs(&self.env).env("GIT_SSH_COMMAND", &self.ssh);
        command.env(OBJECT_DIR_VARS[1], self.objects).env("GIT_TERMINAL_PROMPT", "0");
        // Some errors are recognised by their English text.
        command.env("LC_ALL", "C");
        git::run(command, git::subcommand(arguments)).await.map_err(|err| {
            let failure = self.gate.as_ref().and_then(|gate| gate.failure.get());
            let err = failure.cloned().map_or(err.into(), SourceError::Unreachable);
            if self.trusts_first_keys { err.explain_changed_key() } else { err }
        })
    }

    /// Fetches one commit without its history, and returns its hash.
    async fn fetch_tip(&self, url: &str, reference: &str) -> Result<String, SourceError> {
        self.git(&["fetch", "--quiet", "--depth=1", "--end-of-options", url, reference]).await?;
        self.git(&["rev-parse", "--verify", "FETCH_HEAD^{commit}"]).await
    }

    /// Fetches a commit by its hash. Some servers send an earlier commit only as a part of the whole history.
    async fn fetch_commit(&self, url: &str, hash: &str) -> Result<String, SourceError> {
        if let Ok(commit) = self.fetch_tip(url, hash).await {
            return Ok(commit);
        }
        self.git(&["fetch", "--quiet", "--tags", "--end-of-options", url, "refs/heads/*:refs/remotes/origin/*"])
            .await?;
        let found = self.git(&["rev-parse", "--verify", &format!("{hash}^{{commit}}")]).await;
        found.map_err(|_| SourceError::NoCommit(hash.to_owned()))
    }
}

/// Clones a branch into `to` and returns the revision's commit. Fetches the full history only for an old revision.
pub(crate) async fn fetch(origin: &Origin, to: &Path, access: RemoteAccess<'_>) -> Result<String, SourceError> {
    let scratch = ScratchGit::new(to, "", access).await?;
    let branch = format!("--branch={}", origin.branch);
    // The branch's bare name would select a tag of that name.
    let revision = if origin.revision == origin.branch { "HEAD" } else { &origin.revision };
    let commit = format!("{revision}^{{commit}}");
    scratch.git(&["clone", "--quiet", "--no-checkout", SHALLOW_DEPTH, &branch, "--", &origin.url, "."]).await?;
    let find = ["rev-parse", "--verify", "--quiet", "--end-of-options", &commit];
    if let Ok(commit) = scratch.git(&find).await {
        return Ok(commit);
    }
    scratch.git(&["fetch", "--quiet", FULL_DEPTH]).await?;
    let found = scratch.git(&find).await;
    found.map_err(|_| SourceError::NoRevision { revision: origin.revision.clone(), branch: origin.branch.clone() })
}

/// Fetches a branch, a tag or a commit into an empty directory, and returns the commit's hash.
pub(crate) async fn fetch_head(
    url: &str,
    reference: &str,
    dir: &Path,
    access: RemoteAccess<'_>,
) -> Result<String, SourceError> {
    let reference = if reference.is_empty() { "HEAD" } else { reference };
    let scratch = ScratchGit::new(dir, "", access).await?;
    scratch.git(&["init", "--quiet", "--template="]).await?;
    repository_store::prepare(&dir.join(".git"))?;

    if reference == "HEAD" || reference.starts_with("refs/") {
        return scratch.fetch_tip(url, reference).await;
    }
    if reference.len() == 40 && hex::decode(reference).is_ok() {
        return scratch.fetch_commit(url, reference).await;
    }

    // For a bare name, git prefers a tag to a branch (gitrevisions(7)).
    match scratch.fetch_tip(url, &format!("refs/heads/{reference}")).await {
        Err(err) if err.git_has_printed("couldn't find remote ref") => scratch.fetch_tip(url, reference).await,
        fetched => fetched,
    }
}

/// Exports the repository of a Dockerfile's `ADD`, with its submodules, as a tar in an empty directory.
pub(crate) async fn fetch_added(
    repository: &Repository,
    dir: &Path,
    access: RemoteAccess<'_>,
) -> Result<PathBuf, SourceError> {
    // Builds must not read this machine's files.
    if !REMOTE_PREFIXES.iter().any(|scheme| repository.url.starts_with(scheme)) {
        return Err(SourceError::NotRemote(repository.url.clone()));
    }
    let commit = fetch_head(&repository.url, &repository.reference, dir, access).await?;
    if !repository.commit.is_empty() && repository.commit != commit {
        return Err(SourceError::CommitMismatch {
            url: repository.url.clone(),
            expected: repository.commit.clone(),
            commit,
        });
    }
    let tar = dir.join("code.tar");
    write(&GitLocation::fetched(dir, &repository.url), &commit, &tar, access).await?;
    Ok(tar)
}

/// Writes the files of a commit. Each has the commit's time, so that equal code makes equal archives.
pub(crate) async fn write(
    location: &GitLocation<'_>,
    commit: &str,
    to: &Path,
    access: RemoteAccess<'_>,
) -> Result<(), SourceError> {
    if location.git(&["cat-file", "-e", &format!("{commit}:.gitmodules")]).await.is_ok() {
        return with_submodules(location, commit, to, access).await;
    }
    let output = format!("--output={}", to.display());
    Ok(location.git(&["archive", "--format=tar", &output, commit]).await.map(drop)?)
}

/// `git archive` omits submodules, so this checks them out in a temporary work tree.
async fn with_submodules(
    location: &GitLocation<'_>,
    commit: &str,
    to: &Path,
    access: RemoteAccess<'_>,
) -> Result<(), SourceError> {
    let time = location.git(&["log", "-1", "--format=%ct", commit]).await?;
    let tree = tempfile::tempdir()?;
    let scratch = ScratchGit::new(tree.path(), &location.objects, access).await?;
    scratch.git(&["init", "--quiet", "--template="]).await?;

    // git resolves the relative address of a submodule against the origin.
    match location.url {
        Some(url) => drop(scratch.git(&["config", "--", "remote.origin.url", url]).await?),
        None => check_submodule_urls(location, commit).await?,
    }
    scratch.git(&["checkout", "--quiet", "--detach", commit]).await?;
    scratch.git(&["submodule", "update", "--init", "--recursive", "--force", "--quiet"]).await?;
    let from = tree.path().to_owned();
    let to = to.to_owned();
    let time = time.parse().unwrap_or_default();
    Ok(blocking(move || pack(&from, &to, time)).await??)
}

/// Fails if a submodule's address is relative: a pushed commit has no origin to resolve it against.
async fn check_submodule_urls(location: &GitLocation<'_>, commit: &str) -> Result<(), SourceError> {
    let settings = location.git(&["config", "--null", "--list", "--blob", &format!("{commit}:.gitmodules")]).await?;
    for (key, value) in settings.split('\0').filter_map(|setting| setting.split_once('\n')) {
        let Some(name) = key.strip_prefix("submodule.").and_then(|key| key.strip_suffix(".url")) else { continue };
        if value.starts_with("./") || value.starts_with("../") {
            return Err(SourceError::RelativeSubmodule { name: name.to_owned(), url: value.to_owned() });
        }
    }
    Ok(())
}

/// Writes the credentials to a temporary directory and returns the SSH command that uses them.
fn ssh_command(access: RemoteAccess<'_>, dir: &TempDir) -> io::Result<String> {
    use std::os::unix::fs::OpenOptionsExt as _;
    let write = |name: &str, text: &str| -> io::Result<PathBuf> {
        let path = dir.path().join(name);
        let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        // OpenSSH rejects a key without a final newline.
        io::Write::write_all(&mut file, format!("{}\n", text.trim_end()).as_bytes())?;
        Ok(path)
    };
    let mut command = "ssh -o BatchMode=yes".to_owned();
    if !access.key.is_empty() {
        command += &format!(" -i {}", write("key", access.key)?.display());
    }
    if !access.hosts.is_empty() {
        command += &format!(" -o UserKnownHostsFile={}", write("hosts", access.hosts)?.display());
    } else if let Some(file) = access.first_keys {
        // With these options, SSH writes one readable line for each server.
        command += " -o HashKnownHosts=no -o CheckHostIP=no -o UpdateHostKeys=no";
        command += &format!(" -o StrictHostKeyChecking=accept-new -o UserKnownHostsFile={}", file.display());
    }
    Ok(command)
}

/// Packs everything except `.git`, in sorted order.
fn pack(from: &Path, to: &Path, time: u64) -> io::Result<()> {
    let mut tar = tar::Builder::new(io::BufWriter::new(std::fs::File::create(to)?));
    tar.follow_symlinks(false);
    let mut pending = vec![PathBuf::new()];
    while let Some(dir) = pending.pop() {
        let entries = std::fs::read_dir(from.join(&dir))?.collect::<io::Result<Vec<_>>>()?;
        let mut names: Vec<_> = entries.iter().map(std::fs::DirEntry::file_name).collect();
        names.sort();
        for name in names.into_iter().filter(|name| name != ".git") {
            let path = dir.join(&name);
            let full = from.join(&dir).join(&name);
            let metadata = full.symlink_metadata()?;
            let mut header = tar::Header::new_gnu();
            header.set_metadata_in_mode(&metadata, tar::HeaderMode::Deterministic);
            header.set_mtime(time);
            if metadata.is_symlink() {
                tar.append_link(&mut header, &path, std::fs::read_link(&full)?)?;
            } else if metadata.is_dir() {
                tar.append_data(&mut header, &path, io::empty())?;
                pending.push(path);
            } else {
                tar.append_data(&mut header, &path, std::fs::File::open(&full)?)?;
            }
        }
    }
    io::Write::flush(&mut tar.into_inner()?)
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command};
    use std::time::Duration;

    use super::*;
    use crate::queue::host_keys::HostKeys;

    /// Runs sshd in a private mount namespace, which provides the user and directory that it requires.
    const SERVER: &str = r#"
sed '$a sshd:x:64999:64999::/run/sshd:/usr/sbin/nologin' /etc/passwd >passwd
mount --bind passwd /etc/passwd; mount -t tmpfs none /run; mkdir /run/sshd
printf '%s\n' "ListenAddress 127.0.0.1:$0" "HostKey $PWD/host" "AuthorizedKeysFile $PWD/client.pub" 'StrictModes no' >config
exec $(command -v sshd) -D -e -f config 2>log"#;
    /// Creates an app with a library as a submodule, both on the server.
    const CODE: &str = r#"
ssh-keygen -q -t ed25519 -N '' -f host; ssh-keygen -q -t ed25519 -N '' -f client
commit() { git add -A; git -c user.name=P -c user.email=p@localhost commit -qm x; }
git init -q -b main lib; cd lib; echo library >file; commit; cd ..
git init -q -b main app; cd app; mkdir lib; git update-index --add --cacheinfo 160000,$(git -C ../lib rev-parse main),lib
printf '[submodule "lib"]\npath = lib\nurl = %s/lib\n' "$0" >.gitmodules; commit"#;

    struct Server(Child);

    impl Drop for Server {
        fn drop(&mut self) {
            let _ = self.0.kill().and_then(|()| self.0.wait());
        }
    }

    #[tokio::test]
    async fn private_code_with_a_private_submodule_is_fetched_with_the_key() {
        let dir = tempfile::tempdir().unwrap();
        let port = flynn_test_support::port::reserve();
        let url = format!("ssh://root@127.0.0.1:{port}{}", dir.path().display());
        let status = Command::new("sh").args(["-ec", CODE, &url]).current_dir(dir.path()).status().unwrap();
        assert!(status.success());
        let mut server = Command::new("unshare");
        server.args(["--mount", "sh", "-ec", SERVER, &port.to_string()]).current_dir(dir.path());
        let _server = Server(server.spawn().unwrap());
        let listening = async {
            while tokio::net::TcpStream::connect(("127.0.0.1", port)).await.is_err() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(flynn_test_support::timeout::seconds(30), listening).await.expect("the server listens");
        let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
        let key = read("client");
        let hosts = format!("[127.0.0.1]:{port} {}", read("host.pub"));

        let origin = Origin { url: format!("{url}/app"), branch: "main".into(), revision: "main".into() };
        let clone = tempfile::tempdir().unwrap();
        let build_env = BuildEnv::default();
        let refused = fetch(
            &origin,
            clone.path(),
            RemoteAccess { key: "", hosts: &hosts, build_env: &build_env, first_keys: None, rules: None },
        )
        .await
        .unwrap_err();
        assert!(refused.to_string().contains("Permission denied"), "{refused}");
        assert!(matches!(refused.advise_if_private(""), SourceError::Private { .. }));

        // Stands in for a controller, because the real one lets no app reach loopback.
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let controller =
            flynn_controller_client::Client::new(&format!("http://{}", listener.local_addr().unwrap()), "");
        let permission = axum::Router::new().route("/apps/shop/fetch-permission/{address}", axum::routing::get(()));
        tokio::spawn(axum::serve(listener, permission).into_future());
        let access = RemoteAccess {
            first_keys: None,
            key: key.trim_end(),
            hosts: &hosts,
            build_env: &build_env,
            rules: Some((&controller, "shop")),
        };
        let refused =
            fetch(&origin, clone.path(), RemoteAccess { rules: Some((&controller, "other")), ..access }).await;
        assert!(matches!(refused, Err(SourceError::Unreachable(_))), "{refused:?}");

        let commit = fetch(&origin, clone.path(), access).await.unwrap();
        let tar = clone.path().join("source.tar");
        write(&GitLocation::in_dir(clone.path()), &commit, &tar, access).await.unwrap();
        let mut tar = tar::Archive::new(std::fs::File::open(tar).unwrap());
        let names = tar.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().display().to_string());
        assert_eq!(names.collect::<Vec<_>>(), [".gitmodules", "lib", "lib/file"]);

        let added = tempfile::tempdir().unwrap();
        let repository = Repository { url: format!("{url}/lib"), reference: "main".into(), commit };
        let err = fetch_added(&repository, added.path(), access).await.unwrap_err();
        assert!(matches!(err, SourceError::CommitMismatch { .. }), "{err}");
        let repository = Repository { url: repository.url, ..Repository::default() };
        let tar = fetch_added(&repository, added.path(), access).await.unwrap();
        let mut tar = tar::Archive::new(std::fs::File::open(tar).unwrap());
        assert!(tar.entries().unwrap().any(|entry| entry.unwrap().path().unwrap().ends_with("file")));
        let local = Repository { url: format!("file://{}/lib", dir.path().display()), ..Repository::default() };
        assert!(matches!(fetch_added(&local, added.path(), access).await, Err(SourceError::NotRemote(_))));

        // This server speaks git's first protocol, which sends only the tips of branches by their hashes.
        let earlier = read("lib/.git/refs/heads/main");
        let commit = ["-c", "user.name=P", "-c", "user.email=p@localhost", "commit", "--allow-empty", "-m", "later"];
        git::output(&dir.path().join("lib"), &commit).await.unwrap();
        let clone = tempfile::tempdir().unwrap();
        assert_eq!(fetch_head(&repository.url, earlier.trim(), clone.path(), access).await.unwrap(), earlier.trim());

        // Without known hosts, the first key counts.
        let fetch_with = async |keys: &HostKeys| {
            let access = RemoteAccess { hosts: "", first_keys: Some(keys.path()), ..access };
            fetch_head(&repository.url, "main", tempfile::tempdir().unwrap().path(), access).await
        };
        let none = HostKeys::new(Vec::new()).unwrap();
        fetch_with(&none).await.unwrap();
        let mut seen = none.first_seen().unwrap();
        let [key] = &seen[..] else { panic!("{seen:?}") };
        assert!(hosts.starts_with(&format!("{} {} {} ", key.host, key.algorithm, key.public)), "{key:?}");

        let same = HostKeys::new(seen.clone()).unwrap();
        fetch_with(&same).await.unwrap();
        assert_eq!(same.first_seen().unwrap(), []);

        seen[0].public = read("client.pub").split(' ').nth(1).unwrap().to_owned();
        let refusal = fetch_with(&HostKeys::new(seen).unwrap()).await.unwrap_err().to_string();
        assert!(refusal.contains("another SSH key (SHA256:") && refusal.contains("forget-hosts"), "{refusal}");

        let lost = Origin { revision: "0123456789".into(), ..origin };
        let clone = tempfile::tempdir().unwrap();
        let err = fetch(&lost, clone.path(), access).await.unwrap_err();
        assert_eq!(err.to_string(), "the branch main has no 0123456789");
    }
}
