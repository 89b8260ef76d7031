//! Debian packages of a recipe's archive, downloaded once and kept unpacked in the cache.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use crate::apt::{self, Sources};
use crate::command::{CommandError, Tool};

/// Why a package's file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum PackageError {
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error("download package `{package}`")]
    Download {
        package: String,
        #[source]
        err: CommandError,
    },
    #[error("package `{package}` {version} has no file {path}")]
    NoFile { package: String, version: String, path: String },
    #[error("use {}", path.display())]
    Io {
        path: PathBuf,
        #[source]
        err: io::Error,
    },
}

/// An unpacked package.
#[derive(Debug)]
pub(crate) struct Package {
    name: String,
    pub(crate) version: String,
    pub(crate) root: PathBuf,
}

impl Package {
    pub(crate) fn file(&self, path: &str) -> Result<Vec<u8>, PackageError> {
        let full = self.root.join(path.trim_start_matches('/'));
        fs::read(&full).map_err(|err| match err.kind() {
            io::ErrorKind::NotFound => PackageError::NoFile {
                package: self.name.clone(),
                version: self.version.clone(),
                path: path.to_owned(),
            },
            _ => PackageError::Io { path: full, err },
        })
    }
}

/// The packages of one archive. Other builds wait until this is dropped.
#[derive(Debug)]
pub(crate) struct Packages {
    sources: Sources,
    /// Has `<package>/version` and `<package>/root`.
    dir: PathBuf,
    refresh: bool,
    /// apt's state and configuration file, once the package lists are fetched.
    apt: Option<(tempfile::TempDir, PathBuf)>,
    _lock: File,
}

impl Packages {
    /// With `refresh`, packages are downloaded again.
    pub(crate) fn open(sources: Sources, dir: PathBuf, refresh: bool) -> Result<Self, PackageError> {
        fs::create_dir_all(&dir).map_err(at(&dir))?;
        let lock = File::create(dir.join(".lock")).and_then(|file| file.lock().map(|()| file)).map_err(at(&dir))?;
        Ok(Self { sources, dir, refresh, apt: None, _lock: lock })
    }

    pub(crate) fn get(&mut self, name: &str) -> Result<Package, PackageError> {
        let dir = self.dir.join(name);
        let version = match fs::read_to_string(dir.join("version")) {
            Ok(version) if !self.refresh => version,
            _ => self.download(name, &dir)?,
        };
        Ok(Package { name: name.to_owned(), version, root: dir.join("root") })
    }

    /// Unpacks a package into `to`, and returns its version.
    fn download(&mut self, name: &str, to: &Path) -> Result<String, PackageError> {
        let failed = |err| PackageError::Download { package: name.to_owned(), err };
        let apt_get = |config: &Path| {
            Tool::new("apt-get", "apt").args(["-q"]).with(|command| {
                command.env("APT_CONFIG", config);
            })
        };
        let config = if let Some((_, config)) = &self.apt {
            config.clone()
        } else {
            let state = self.temporary_dir()?;
            let config = self.sources.configure(state.path(), &apt::network_settings()?).map_err(at(state.path()))?;
            apt_get(&config).args(["update", "--error-on=any"]).output().map_err(failed)?;
            self.apt.insert((state, config)).1.clone()
        };
        let temporary = self.temporary_dir()?;
        let dir = temporary.path();
        let download = apt_get(&config).args(["download", name]).with(|command| {
            command.current_dir(dir);
        });
        download.output().map_err(failed)?;
        let file = fs::read_dir(dir).and_then(|mut files| files.next().ok_or(io::ErrorKind::NotFound)?);
        let file = file.map_err(at(dir))?.path();
        let version = Tool::new("dpkg-deb", "dpkg").args(["-f"]).args([&file]).args(["Version"]).text()?;
        let version = version.trim().to_owned();
        Tool::new("dpkg-deb", "dpkg").args(["-x"]).args([&file, &dir.join("root")]).output()?;
        fs::remove_file(&file).and_then(|()| fs::write(dir.join("version"), &version)).map_err(at(dir))?;
        // The package must be whole once it has its name, also after a power cut.
        Tool::new("sync", "coreutils").args(["--file-system"]).args([dir]).output()?;
        let _ = fs::remove_dir_all(to); // if it stays, the renaming fails
        fs::rename(dir, to).map_err(at(to))?;
        Ok(version)
    }

    fn temporary_dir(&self) -> Result<tempfile::TempDir, PackageError> {
        tempfile::tempdir_in(&self.dir).map_err(at(&self.dir))
    }
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> PackageError {
    let path = path.to_owned();
    move |err| PackageError::Io { path, err }
}
