//! Installs pinned packages, and other files that tests share, into the user's cache.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The directory of moto, for Python.
pub fn moto() -> PathBuf {
    // The extra `server` would also install the libraries of all other services, which triples the size.
    pip("moto-s3-5.2.7", "moto[s3]==5.2.7 flask==3.1.3 flask-cors==6.1.0")
}

/// The directory of the reference implementation of The Update Framework, for Python.
pub fn tuf() -> PathBuf {
    pip("tuf-7.0.1", "tuf==7.0.1 securesystemslib[crypto]==1.6.0")
}

/// The directory of a mail server and of the reference library of Standard Webhooks, for Python.
pub fn notification_receivers() -> PathBuf {
    pip("notification-receivers-2", "aiosmtpd==1.4.6 standardwebhooks==1.4.2")
}

fn pip(name: &str, requirements: &str) -> PathBuf {
    ensure_installed(name, |dir| {
        let mut pip = Command::new("python3");
        pip.args(["-m", "pip", "install", "--quiet", "--no-input", "--disable-pip-version-check", "--target"]);
        pip.arg(dir).args(requirements.split(' '));
        pip
    })
}

/// The directory of Azurite, for Node.js.
pub fn azurite() -> PathBuf {
    npm("azurite-3.38.0", "azurite@3.38.0")
}

/// The directory of PostgreSQL's usual client library, for Node.js.
pub fn node_postgres() -> PathBuf {
    npm("node-postgres-8.23.1", "pg@8.23.1")
}

/// The file with the payloads that GitHub publishes for all its webhooks.
pub fn github_payloads() -> PathBuf {
    let dir = npm("github-payloads-7.6.1", "@octokit/webhooks-examples@7.6.1");
    dir.join("node_modules/@octokit/webhooks-examples/api.github.com/index.json")
}

/// The directory with the payloads that GitLab publishes with its own client library.
pub fn gitlab_payloads() -> PathBuf {
    let module = "gitlab.com/gitlab-org/api/client-go@v0.128.0";
    let dir = ensure_installed("gitlab-payloads-0.128.0", |dir| {
        let mut go = Command::new("go");
        go.args(["mod", "download", "-modcacherw", module]).env("GOMODCACHE", dir).current_dir(dir);
        go
    });
    dir.join(module).join("testdata/webhooks")
}

/// The program of Gitea, from conda-forge.
pub fn gitea() -> PathBuf {
    let installer = pip("py-rattler-0.30.2", "py-rattler==0.30.2");
    let dir = ensure_installed("gitea-1.25.5", |dir| {
        let mut python = Command::new("python3");
        python.args(["-c", include_str!("install_conda.py"), "gitea ==1.25.5"]).arg(dir).env("PYTHONPATH", installer);
        python
    });
    dir.join("bin/gitea")
}

fn npm(name: &str, package: &str) -> PathBuf {
    ensure_installed(name, |dir| {
        let mut npm = Command::new("npm");
        npm.args(["install", "--no-audit", "--no-fund", "--ignore-scripts", "--loglevel=error", "--prefix"]);
        npm.arg(dir).arg(package);
        npm
    })
}

/// Returns Flynn's folder in the user's cache.
pub fn cache_dir() -> PathBuf {
    let home = std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".cache"));
    std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).or(home).expect("HOME is set").join("flynn")
}

/// Returns a directory in the cache, running `install` if it is missing. Other processes wait for the installation.
pub fn ensure_installed(name: &str, install: impl FnOnce(&Path) -> Command) -> PathBuf {
    let cache = cache_dir();
    let dir = cache.join(name);
    if dir.is_dir() {
        return dir;
    }
    fs::create_dir_all(&cache).expect("make the cache");
    let lock = File::create(cache.join(format!("{name}.lock"))).expect("the cache is ours");
    lock.lock().expect("lock the cache");
    if !dir.is_dir() {
        // Install on the same file system, and rename when complete.
        let unfinished = tempfile::Builder::new().prefix("unfinished-").tempdir_in(&cache).expect("the cache is ours");
        let into = unfinished.path().join("packages");
        fs::create_dir(&into).expect("the cache is ours");
        let output = install(&into).output().expect("script/setup installs the program");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{name} cannot be installed:\n{stderr}");
        fs::rename(&into, &dir).expect("the cache is ours");
    }
    dir
}
