//! The releases on a host's disk.
//!
//! `repository/` mirrors the parts of the TUF repository that were downloaded, for this host and the others. `layers/`
//! and `VERSION/` have hard links to its files, and `VERSION/images/` the artifacts that point to these layers.

mod on_demand;
mod removal;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use chrono::{DateTime, Utc};
use flynn_cluster_client::HostReleases;
use flynn_durable::{AtomicFile, sync_parent};
use flynn_release::manifest::{DEFAULT_CHANNEL, LINUX_CLIENT, full_bundle_name, layer_target, program_target};
use flynn_release::{Manifest, ReleaseError, Repository, Source, Stamp, Target, Trust, Version, file_sha256};
use flynn_types::image::Artifact;

pub(crate) use self::on_demand::OptionalLayer;
use crate::usage::Usage;

/// A host's programs: their names in a release and on the host. The daemon is installed last.
const PROGRAMS: [(&str, &str); 3] =
    [(LINUX_CLIENT, "flynn"), ("flynn-init", "flynn-init"), ("flynn-host", "flynn-host")];
/// Written last, so it marks a complete download.
const MANIFEST: &str = "release.json";
const PIN: &str = "pinned-version.txt";
const IMAGES: &str = "images";

/// The directories of a host.
#[derive(Clone, Debug)]
pub struct Store {
    /// Must be absolute, because artifacts name it.
    pub dir: PathBuf,
    /// Has the pin, and the link to the installed release's images.
    pub config_dir: PathBuf,
    pub bin_dir: PathBuf,
}

/// The state of a download, in bytes of the whole release.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    pub done: u64,
    pub total: u64,
}

/// Selects the optional layers that are downloaded with a release.
#[derive(Clone, Debug)]
pub enum Selection {
    /// For the cluster that starts an update.
    InUse(Usage),
    /// For the other hosts, which take the layers with these ids from it.
    Layers(BTreeSet<String>),
}

impl Store {
    pub fn releases(&self) -> Result<HostReleases, ReleaseError> {
        let names = fs::read_dir(&self.dir).into_iter().flatten().flatten().map(|entry| entry.file_name());
        let versions = names.filter_map(|name| name.to_str()?.parse().ok());
        let link = fs::read_link(self.config_dir.join(IMAGES)).ok();
        Ok(HostReleases {
            running: Stamp::own().map(|stamp| stamp.version),
            installed: link.and_then(|link| link.parent()?.file_name()?.to_str()?.parse().ok()),
            downloaded: versions.filter(|version| self.release_dir(*version).join(MANIFEST).exists()).collect(),
            pinned: self.pinned()?,
            signed_until: self.signed_until(),
        })
    }

    fn signed_until(&self) -> Option<DateTime<Utc>> {
        let timestamp = fs::read(self.mirror_dir().join("timestamp.json")).ok()?;
        let timestamp: serde_json::Value = serde_json::from_slice(&timestamp).ok()?;
        timestamp["signed"]["expires"].as_str()?.parse().ok()
    }

    /// Returns the text of a file in the configuration directory, without the white space around it.
    pub fn setting(&self, name: &str) -> Result<Option<String>, ReleaseError> {
        let path = self.config_dir.join(name);
        let text = fs::read(&path).and_then(|bytes| flynn_text::decode(&bytes).map_err(io::Error::other));
        match text {
            Ok(text) => Ok(Some(text.trim().to_owned()).filter(|text| !text.is_empty())),
            Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(err) => Err(ReleaseError::file("read", &path)(err)),
        }
    }

    /// Returns the URL or the directory from which this host updates, unless the operator names another.
    pub fn repository(&self) -> Result<Option<String>, ReleaseError> {
        Ok(self.setting("repository.txt")?.or_else(|| Stamp::own()?.url.clone()))
    }

    pub fn channel(&self) -> Result<String, ReleaseError> {
        Ok(self.setting("channel.txt")?.unwrap_or_else(|| DEFAULT_CHANNEL.to_owned()))
    }

    pub fn pinned(&self) -> Result<Option<Version>, ReleaseError> {
        let pinned = self.setting(PIN)?.map(|text| text.parse()).transpose();
        pinned.map_err(|err| ReleaseError::file("read", &self.config_dir.join(PIN))(io::Error::other(err)))
    }

    pub fn set_pin(&self, version: Option<Version>) -> Result<(), ReleaseError> {
        let path = self.config_dir.join(PIN);
        let text = version.map(|version| format!("{version}\n")).unwrap_or_default();
        AtomicFile::new(&path).write(text).map_err(ReleaseError::file("write", &path))
    }

    /// Returns the trust of the daemon, and the default of the commands.
    pub fn trust(&self) -> Trust {
        Trust { database: self.config_dir.join("tuf.db"), root_file: None }
    }

    pub(crate) fn mirror_dir(&self) -> PathBuf {
        self.dir.join("repository")
    }

    pub(crate) fn layers_dir(&self) -> PathBuf {
        self.dir.join("layers")
    }

    pub(crate) fn layer_path(&self, id: &str) -> PathBuf {
        self.layers_dir().join(layer_target(id))
    }

    pub(crate) fn daemon(&self, version: Version) -> PathBuf {
        self.release_dir(version).join("flynn-host")
    }

    fn release_dir(&self, version: Version) -> PathBuf {
        self.dir.join(version.to_string())
    }

    /// Downloads a release, or repairs its files. Tries `mirrors` before the repository. Blocks on the disk.
    pub async fn download(
        &self,
        repository: &Repository,
        version: Version,
        selection: &Selection,
        mirrors: &[Source],
        progress: &mut (dyn FnMut(Progress) + Send),
    ) -> Result<(), ReleaseError> {
        let manifest_target = repository.manifest_target(version)?;
        let mirror = self.mirror_dir();
        for dir in [mirror.join("targets"), self.layers_dir()] {
            fs::create_dir_all(&dir).map_err(ReleaseError::file("create", &dir))?;
        }
        let _lock = self.lock().await?;
        let manifest_path = mirror.join(manifest_target.path());
        repository.source().download(&manifest_target, &manifest_path, mirrors, &mut |_| {}).await?;
        let content = fs::read(&manifest_path).map_err(ReleaseError::file("read", &manifest_path))?;
        let manifest = repository.parse_manifest(version, &content)?;

        let dir = self.release_dir(version);
        let programs = PROGRAMS.map(|(name, file)| (program_target(name, version), dir.join(file), 0o755));
        let layers =
            self.select_layers(&manifest, repository.source(), selection)?.into_iter().map(|id| layer_target(&id));
        let layers = layers.map(|name| (name.clone(), self.layers_dir().join(name), 0o644));
        let files =
            programs.into_iter().chain(layers).map(|(name, link, mode)| Ok((repository.target(&name)?, link, mode)));
        let files: Vec<(Target, PathBuf, u32)> = files.collect::<Result<_, ReleaseError>>()?;
        self.reuse_own_program(&repository.target(&program_target("flynn-host", version))?);

        let total = files.iter().map(|(target, ..)| target.length).sum();
        let mut done = 0;
        for (target, ..) in &files {
            let mut report = |bytes| progress(Progress { done: done + bytes, total });
            let _file_lock = self.lock_file(target).await?;
            repository.source().download(target, &mirror.join(target.path()), mirrors, &mut report).await?;
            done += target.length;
            progress(Progress { done, total });
        }

        fs::create_dir_all(dir.join(IMAGES)).map_err(ReleaseError::file("create", &dir))?;
        for (target, path, mode) in &files {
            let _file_lock = self.lock_file(target).await?;
            link(&mirror.join(target.path()), path, *mode)?;
        }
        for (name, artifact) in self.locate(manifest) {
            write(&dir.join(format!("{IMAGES}/{name}.json")), &serde_json::to_vec(&artifact).expect("valid JSON"))?;
        }
        repository.metadata().try_for_each(|(name, content)| write(&mirror.join(name), content))?;
        write(&dir.join(MANIFEST), &content)?;
        sync_parent(&dir).map_err(ReleaseError::file("write", &dir))
    }

    /// The installer has downloaded the program that now downloads the release. The download verifies the copy like any other.
    fn reuse_own_program(&self, daemon: &Target) {
        let own = Path::new("/proc/self/exe");
        let path = self.mirror_dir().join(daemon.path());
        if !path.exists() && file_sha256(own).is_ok_and(|(_, sha256)| sha256 == daemon.sha256) {
            let _ = fs::copy(own, path.with_added_extension("partial")); // the download completes it
        }
    }

    /// Returns the ids of the layers to download. Fails if a bundle lacks one that the cluster uses.
    fn select_layers(
        &self,
        manifest: &Manifest,
        source: &Source,
        selection: &Selection,
    ) -> Result<BTreeSet<String>, ReleaseError> {
        let optional = manifest.optional_targets();
        let mut layers = manifest.layers();
        layers.retain(|id| !optional.contains_key(id) || self.has_layer(id));

        let usage = match selection {
            Selection::Layers(ids) => return Ok(&layers | &(ids & &manifest.layers())),
            Selection::InUse(usage) => usage,
        };
        for (image, ids) in usage.layers_in(manifest) {
            let is_missing =
                |id| !layers.contains(id) && optional.get(id).is_some_and(|target| !source.may_have(target));
            if ids.iter().any(is_missing) {
                let (origin, bundle) = (source.to_string(), full_bundle_name(manifest.version));
                return Err(ReleaseError::NotInBundle { origin, image: image.to_owned(), bundle });
            }
            layers.extend(ids);
        }

        // A host can come back only to its own repository, so it takes all that a bundle or another repository offers.
        let own = self.repository()?.map(|location| Source::parse(&location).to_string());
        if own != Some(source.to_string()) {
            layers.extend(optional.into_iter().filter(|(_, target)| source.may_have(target)).map(|(id, _)| id));
        }
        Ok(layers)
    }

    /// Waits until no other process or task downloads, installs or deletes a release.
    async fn lock(&self) -> Result<File, ReleaseError> {
        self.lock_named("lock").await
    }

    /// Waits until nobody else downloads this file. The first use of a language thus need not wait for a whole release. Files
    /// share a few locks, which then need no cleaning up.
    async fn lock_file(&self, target: &Target) -> Result<File, ReleaseError> {
        self.lock_named(&format!(".lock-{:.1}", target.sha256)).await
    }

    async fn lock_named(&self, name: &str) -> Result<File, ReleaseError> {
        let path = self.dir.join(name);
        let failed = ReleaseError::file("lock", &path);
        let file = File::create(&path).map_err(&failed)?;
        flynn_tasks::blocking(move || file.lock().map(|()| file)).await.flatten().map_err(failed)
    }

    /// Returns the images of a downloaded release.
    pub(crate) fn images(&self, version: Version) -> Result<BTreeMap<String, Artifact>, ReleaseError> {
        Ok(self.locate(self.manifest(version)?))
    }

    fn manifest(&self, version: Version) -> Result<Manifest, ReleaseError> {
        let path = self.release_dir(version).join(MANIFEST);
        let manifest = fs::read(&path).and_then(|json| Ok(serde_json::from_slice(&json)?));
        manifest.map_err(ReleaseError::file("read", &path))
    }

    /// Fills in the images' addresses. The controller recognises an image by its URI, so that has no version.
    fn locate(&self, manifest: Manifest) -> BTreeMap<String, Artifact> {
        let base = format!("file://{}", self.dir.display());
        let mut images = manifest.images;
        for (name, image) in &mut images {
            let id = image.manifest.as_ref().map(|manifest| manifest.id()).unwrap_or_default();
            image.uri = format!("{base}?name={name}&id={id}");
            image.layer_url_template = format!("{base}/layers/{}", layer_target("{id}"));
        }
        images
    }

    /// Makes a downloaded release the one that starts after a reboot, and the one that `bootstrap` uses. A pin moves
    /// along. Blocks on the disk.
    pub async fn install(&self, version: Version) -> Result<(), ReleaseError> {
        let _lock = self.lock().await?;
        let dir = self.release_dir(version);
        for target_dir in [&self.bin_dir, &self.config_dir] {
            fs::create_dir_all(target_dir).map_err(ReleaseError::file("create", target_dir))?;
        }
        // Copy all programs before renaming any, so that a full disk leaves the old ones.
        let mut copies = Vec::new();
        for (_, name) in PROGRAMS {
            let path = self.bin_dir.join(name);
            let copy = AtomicFile::new(&path).start().and_then(|copy| {
                io::copy(&mut File::open(dir.join(name))?, &mut copy.as_file())?;
                copy.as_file().set_permissions(Permissions::from_mode(0o755))?;
                Ok(copy)
            });
            copies.push((copy.map_err(ReleaseError::file("write", &path))?, path));
        }
        for (copy, path) in copies {
            copy.commit().map_err(ReleaseError::file("write", &path))?;
        }
        if self.pinned()?.is_some() {
            self.set_pin(Some(version))?;
        }
        let link = self.config_dir.join(IMAGES);
        // Hosts that were set up by hand have a directory there.
        if link.is_dir() && !link.is_symlink() {
            fs::rename(&link, link.with_extension("old")).map_err(ReleaseError::file("move aside", &link))?;
        }
        replace(&link, |new| symlink(dir.join(IMAGES), new)).map_err(ReleaseError::file("write", &link))
    }
}

fn write(path: &Path, content: &[u8]) -> Result<(), ReleaseError> {
    AtomicFile::new(path).write(content).map_err(ReleaseError::file("write", path))
}

/// Sets the mode of a file in the mirror, and makes `path` a hard link to it.
fn link(file: &Path, path: &Path, mode: u32) -> Result<(), ReleaseError> {
    let permitted = fs::set_permissions(file, Permissions::from_mode(mode));
    permitted.and_then(|()| replace(path, |new| fs::hard_link(file, new))).map_err(ReleaseError::file("write", path))
}

/// Replaces a link atomically.
fn replace(link: &Path, create: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    let new = link.with_added_extension("new");
    let _ = fs::remove_file(&new); // a leftover of a crash
    create(&new)?;
    fs::rename(&new, link)?;
    let _ = fs::remove_file(&new); // renaming does nothing if both names are of the same file
    sync_parent(link)
}
