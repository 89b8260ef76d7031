//! The files of a commit as a tar, for the build.

use std::io;
use std::path::{Path, PathBuf};

use flynn_dockerfile::Repository;
use tempfile::TempDir;
use tokio::process::Command;

use crate::blocking::blocking;
use crate::git::repositories;
use crate::git::{self, GitError};

/// Variables by which git's hook knows the repository, and objects that are not part of it yet (githooks(5)).
const OBJECTS: [&str; 2] = ["GIT_OBJECT_DIRECTORY", "GIT_ALTERNATE_OBJECT_DIRECTORIES"];

/// Commits that are fetched at first.
const DEPTH: &str = "--depth=50";
/// Also where the first ones were all (fetch-options in git's manual).
const WHOLE: &str = "--depth=2147483647";

/// How addresses begin that Dockerfiles may name.
const REMOTE: [&str; 5] = ["https://", "http://", "ssh://", "git://", "git@"];

/// What fetching private code takes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ssh<'a> {
    pub(crate) key: &'a str,
    pub(crate) hosts: &'a str,
}

/// Why there is no source.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    #[error(transparent)]
    Git(#[from] GitError),
    #[error("lay out the code")]
    Files(#[from] io::Error),
    #[error("{0} is not the address of a git repository: https://…, ssh://… or git@…")]
    Elsewhere(String),
    #[error("{url} has the commit {commit}, not {wanted}")]
    OtherCommit { url: String, wanted: String, commit: String },
    #[error("the branch {branch} has no {revision}")]
    NoRevision { revision: String, branch: String },
}

/// Where a commit is.
#[derive(Clone, Debug)]
pub(crate) struct GitLocation<'a> {
    /// `None` in git's hook, whose variables say it.
    folder: Option<&'a Path>,
    /// Folders with objects.
    objects: String,
}

impl<'a> GitLocation<'a> {
    pub(crate) fn in_hook(vars: &dyn Fn(&str) -> Option<String>) -> Self {
        let objects: Vec<_> = OBJECTS.iter().filter_map(|name| vars(name)).collect();
        Self { folder: None, objects: objects.join(":") }
    }

    /// In the repository whose `.git` is in `folder`.
    pub(crate) fn below(folder: &'a Path) -> Self {
        Self { folder: Some(folder), objects: folder.join(".git/objects").display().to_string() }
    }

    async fn git(&self, arguments: &[&str]) -> Result<String, GitError> {
        match self.folder {
            Some(folder) => git::output(folder, arguments).await,
            None => git::output_in_hook(arguments).await,
        }
    }
}

/// Code in a repository somewhere else.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// As `git clone` takes it.
    pub url: String,
    pub branch: String,
    /// A commit of the branch, or what else names one.
    pub revision: String,
}

/// Git in a folder of its own, with what private code takes.
struct Elsewhere<'a> {
    folder: &'a Path,
    /// Folders with objects that are there already.
    objects: &'a str,
    ssh: String,
    _keys: TempDir,
}

impl<'a> Elsewhere<'a> {
    fn new(folder: &'a Path, objects: &'a str, ssh: Ssh<'_>) -> io::Result<Self> {
        let keys = tempfile::tempdir()?;
        Ok(Self { folder, objects, ssh: ssh_command(ssh, &keys)?, _keys: keys })
    }

    async fn git(&self, arguments: &[&str]) -> Result<String, GitError> {
        let mut command = Command::new("git");
        // Of the push that all of this may belong to.
        for name in OBJECTS.iter().chain(&["GIT_DIR", "GIT_QUARANTINE_PATH"]) {
            command.env_remove(name);
        }
        command.args(arguments).current_dir(self.folder).env("GIT_SSH_COMMAND", &self.ssh);
        command.env(OBJECTS[1], self.objects).env("GIT_TERMINAL_PROMPT", "0");
        git::run(command, git::name(arguments)).await
    }
}

/// Fetches the end of a branch, or all of it when the revision is earlier, to `.git` in a folder; returns the commit.
pub(crate) async fn fetch(origin: &Origin, to: &Path, ssh: Ssh<'_>) -> Result<String, SourceError> {
    let elsewhere = Elsewhere::new(to, "", ssh)?;
    let (branch, commit) = (format!("--branch={}", origin.branch), format!("{}^{{commit}}", origin.revision));
    elsewhere.git(&["clone", "--quiet", "--no-checkout", DEPTH, &branch, "--", &origin.url, "."]).await?;
    let find = ["rev-parse", "--verify", "--quiet", "--end-of-options", &commit];
    if let Ok(commit) = elsewhere.git(&find).await {
        return Ok(commit);
    }
    elsewhere.git(&["fetch", "--quiet", WHOLE]).await?;
    let found = elsewhere.git(&find).await;
    found.map_err(|_| SourceError::NoRevision { revision: origin.revision.clone(), branch: origin.branch.clone() })
}

/// Writes the files of a repository that a Dockerfile names, with those of its submodules, into a tar in an empty folder.
pub(crate) async fn fetch_added(wanted: &Repository, folder: &Path, ssh: Ssh<'_>) -> Result<PathBuf, SourceError> {
    // Nothing that is on this machine is for builds.
    if !REMOTE.iter().any(|scheme| wanted.url.starts_with(scheme)) {
        return Err(SourceError::Elsewhere(wanted.url.clone()));
    }
    let reference = if wanted.reference.is_empty() { "HEAD" } else { &wanted.reference };
    let elsewhere = Elsewhere::new(folder, "", ssh)?;
    elsewhere.git(&["init", "--quiet", "--template="]).await?;
    repositories::prepare(&folder.join(".git"))?;
    elsewhere.git(&["fetch", "--quiet", "--depth=1", "--end-of-options", &wanted.url, reference]).await?;
    let commit = elsewhere.git(&["rev-parse", "--verify", "FETCH_HEAD^{commit}"]).await?;
    if !wanted.commit.is_empty() && wanted.commit != commit {
        return Err(SourceError::OtherCommit { url: wanted.url.clone(), wanted: wanted.commit.clone(), commit });
    }
    let tar = folder.join("code.tar");
    write(&GitLocation::below(folder), &commit, &tar, ssh).await?;
    Ok(tar)
}

/// Writes the files of a commit. Each has the commit's time, so that equal code makes equal images.
pub(crate) async fn write(place: &GitLocation<'_>, commit: &str, to: &Path, ssh: Ssh<'_>) -> Result<(), SourceError> {
    if place.git(&["cat-file", "-e", &format!("{commit}:.gitmodules")]).await.is_ok() {
        return with_submodules(place, commit, to, ssh).await;
    }
    let output = format!("--output={}", to.display());
    Ok(place.git(&["archive", "--format=tar", &output, commit]).await.map(drop)?)
}

/// Git's archives leave submodules out: they are fetched into a work tree of its own.
async fn with_submodules(place: &GitLocation<'_>, commit: &str, to: &Path, ssh: Ssh<'_>) -> Result<(), SourceError> {
    let time = place.git(&["log", "-1", "--format=%ct", commit]).await?;
    let tree = tempfile::tempdir()?;
    let elsewhere = Elsewhere::new(tree.path(), &place.objects, ssh)?;
    elsewhere.git(&["init", "--quiet", "--template="]).await?;
    elsewhere.git(&["checkout", "--quiet", "--detach", commit]).await?;
    elsewhere.git(&["submodule", "update", "--init", "--recursive", "--force", "--quiet"]).await?;
    let (from, to, time) = (tree.path().to_owned(), to.to_owned(), time.parse().unwrap_or_default());
    Ok(blocking(move || pack(&from, &to, time)).await??)
}

/// Writes the key into a folder that goes with the push.
fn ssh_command(ssh: Ssh<'_>, folder: &TempDir) -> io::Result<String> {
    use std::os::unix::fs::OpenOptionsExt as _;
    let write = |name: &str, text: &str| -> io::Result<PathBuf> {
        let path = folder.path().join(name);
        let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        // A key without a line feed at its end is none to OpenSSH.
        io::Write::write_all(&mut file, format!("{}\n", text.trim_end()).as_bytes())?;
        Ok(path)
    };
    let mut command = "ssh -o BatchMode=yes".to_owned();
    if !ssh.key.is_empty() {
        command += &format!(" -i {}", write("key", ssh.key)?.display());
    }
    if !ssh.hosts.is_empty() {
        command += &format!(" -o UserKnownHostsFile={}", write("hosts", ssh.hosts)?.display());
    }
    Ok(command)
}

/// All but what belongs to git, sorted.
fn pack(from: &Path, to: &Path, time: u64) -> io::Result<()> {
    let mut tar = tar::Builder::new(io::BufWriter::new(std::fs::File::create(to)?));
    tar.follow_symlinks(false);
    let mut waiting = vec![PathBuf::new()];
    while let Some(folder) = waiting.pop() {
        let entries = std::fs::read_dir(from.join(&folder))?.collect::<io::Result<Vec<_>>>()?;
        let mut names: Vec<_> = entries.iter().map(std::fs::DirEntry::file_name).collect();
        names.sort();
        for name in names.into_iter().filter(|name| name != ".git") {
            let (path, full) = (folder.join(&name), from.join(&folder).join(&name));
            let metadata = full.symlink_metadata()?;
            let mut header = tar::Header::new_gnu();
            header.set_metadata_in_mode(&metadata, tar::HeaderMode::Deterministic);
            header.set_mtime(time);
            if metadata.is_symlink() {
                tar.append_link(&mut header, &path, std::fs::read_link(&full)?)?;
            } else if metadata.is_dir() {
                tar.append_data(&mut header, &path, io::empty())?;
                waiting.push(path);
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

    /// A server in a mount namespace of its own, for the user that it needs and the folder that it wants.
    const SERVER: &str = r#"
sed '$a sshd:x:64999:64999::/run/sshd:/usr/sbin/nologin' /etc/passwd >passwd
mount --bind passwd /etc/passwd; mount -t tmpfs none /run; mkdir /run/sshd
printf '%s\n' "ListenAddress 127.0.0.1:$0" "HostKey $PWD/host" "AuthorizedKeysFile $PWD/client.pub" 'StrictModes no' >config
exec $(command -v sshd) -D -e -f config 2>log"#;
    /// An app with a library as a submodule, both of which are at the server.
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
        let folder = tempfile::tempdir().unwrap();
        let port = flynn_test_support::port::reserve();
        let url = format!("ssh://root@127.0.0.1:{port}{}", folder.path().display());
        let made = Command::new("sh").args(["-ec", CODE, &url]).current_dir(folder.path()).status().unwrap();
        assert!(made.success());
        let mut server = Command::new("unshare");
        server.args(["--mount", "sh", "-ec", SERVER, &port.to_string()]).current_dir(folder.path());
        let _server = Server(server.spawn().unwrap());
        let listening = async {
            while tokio::net::TcpStream::connect(("127.0.0.1", port)).await.is_err() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(flynn_test_support::timeout::seconds(30), listening).await.expect("the server listens");
        let read = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap();
        let (key, hosts) = (read("client"), format!("[127.0.0.1]:{port} {}", read("host.pub")));

        let origin = Origin { url: format!("{url}/app"), branch: "main".into(), revision: "main".into() };
        let clone = tempfile::tempdir().unwrap();
        let refused = fetch(&origin, clone.path(), Ssh { key: "", hosts: &hosts }).await.unwrap_err();
        assert!(refused.to_string().contains("Permission denied"), "{refused}");
        let ssh = Ssh { key: key.trim_end(), hosts: &hosts };
        let commit = fetch(&origin, clone.path(), ssh).await.unwrap();
        let tar = clone.path().join("source.tar");
        write(&GitLocation::below(clone.path()), &commit, &tar, ssh).await.unwrap();
        let mut tar = tar::Archive::new(std::fs::File::open(tar).unwrap());
        let names = tar.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().display().to_string());
        assert_eq!(names.collect::<Vec<_>>(), [".gitmodules", "lib", "lib/file"]);

        let added = tempfile::tempdir().unwrap();
        let wanted = Repository { url: format!("{url}/lib"), reference: "main".into(), commit };
        let err = fetch_added(&wanted, added.path(), ssh).await.unwrap_err();
        assert!(matches!(err, SourceError::OtherCommit { .. }), "{err}");
        let wanted = Repository { url: wanted.url, ..Repository::default() };
        let tar = fetch_added(&wanted, added.path(), ssh).await.unwrap();
        let mut tar = tar::Archive::new(std::fs::File::open(tar).unwrap());
        assert!(tar.entries().unwrap().any(|entry| entry.unwrap().path().unwrap().ends_with("file")));
        let here = Repository { url: format!("file://{}/lib", folder.path().display()), ..Repository::default() };
        assert!(matches!(fetch_added(&here, added.path(), ssh).await, Err(SourceError::Elsewhere(_))));

        let lost = Origin { revision: "0123456789".into(), ..origin };
        let clone = tempfile::tempdir().unwrap();
        let err = fetch(&lost, clone.path(), ssh).await.unwrap_err();
        assert_eq!(err.to_string(), "the branch main has no 0123456789");
    }
}
