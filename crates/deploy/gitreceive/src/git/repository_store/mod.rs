//! Stores repositories in the blob store and caches local copies.
//!
//! | File | |
//! |---|---|
//! | `/repos/ID/manifest.json` | [`Manifest`]: the packs and refs |
//! | `/repos/ID/FILE.pack` | the objects of one push, or of several after a compaction |
//! | `/repos/ID.tar` | the repository as the Go implementation has written it; a full compaction deletes it |
//!
//! **Invariant:** the manifest changes only by compare-and-swap, so no concurrent push is lost.
//! **Invariant:** a pack is complete before the manifest lists it, and is deleted only once it is unlisted.

mod git_dir;
mod lru_cache;
mod manifest;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use flynn_blobstore_client::{Blobstore, PutError};
use flynn_controller_client::ClientError;
use flynn_tasks::blocking;
use flynn_types::id::AppId;
use futures_util::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::io::{StreamReader, SyncIoBridge};
use tracing::warn;
use uuid::Uuid;

pub(crate) use self::git_dir::prepare;
use self::lru_cache::LruCache;
pub(crate) use self::lru_cache::MAX_AGE;
pub use self::manifest::PushConflict;
use self::manifest::{Compaction, Manifest, Pack, RefState};
use crate::git::push_lock::PushLocks;
use crate::git::{self, GitError};

/// The preferred targets of `HEAD` when its branch does not exist.
const DEFAULT_BRANCHES: [&str; 2] = ["refs/heads/main", "refs/heads/master"];
const MAX_CONCURRENT_FETCHES: usize = 4;
/// Limits the attempts to read or update a repository that changes concurrently.
const MAX_ATTEMPTS: usize = 5;

/// Why a repository cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RepositoryError {
    #[error("fetch the repository")]
    Fetch(#[from] ClientError),
    #[error("store the repository")]
    Store(#[from] PutError),
    #[error("write the repository's local copy")]
    Files(#[from] io::Error),
    #[error("read the repository's manifest")]
    Manifest(#[from] serde_json::Error),
    #[error("the repository's pack {0} is missing")]
    MissingPack(String),
    #[error(transparent)]
    PushConflict(#[from] PushConflict),
    #[error("too many concurrent changes to the repository")]
    TooManyConflicts,
    #[error(transparent)]
    Git(#[from] GitError),
}

/// The stored repositories, with local copies of the recently used ones.
pub(crate) struct RepositoryStore {
    blobstore: Blobstore,
    dir: PathBuf,
    copies: Mutex<LruCache<LocalCopy>>,
    /// Lets one compaction run at a time.
    compactions: Semaphore,
}

/// A local copy of a stored repository. Its files are deleted when the last user drops it.
#[derive(Debug)]
pub(crate) struct LocalCopy {
    dir: Arc<TempDir>,
    manifest: Manifest,
    state: RefState,
    /// The packs that the blob store also has.
    packs: BTreeSet<String>,
}

/// The result of a compaction that the stored manifest does not list yet.
struct RepackedCopy {
    copy: LocalCopy,
    /// The manifest from before the compaction.
    original: Manifest,
    /// The packs that the compaction has uploaded.
    new: Vec<Pack>,
}

impl LocalCopy {
    /// Returns the directory that contains `.git`.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    async fn read(dir: Arc<TempDir>, manifest: Manifest) -> Result<Self, RepositoryError> {
        let state = state(dir.path()).await?;
        let packs = packs(dir.path()).await?;
        Ok(Self { dir, manifest, state, packs })
    }
}

fn archive(app_id: &AppId) -> String {
    format!("/repos/{app_id}.tar")
}

fn file(app_id: &AppId, name: &str) -> String {
    format!("/repos/{app_id}/{name}")
}

const MANIFEST: &str = "manifest.json";

impl RepositoryStore {
    pub(crate) fn new(blobstore: Blobstore, dir: PathBuf) -> Self {
        Self { blobstore, dir, copies: Mutex::default(), compactions: Semaphore::new(1) }
    }

    /// Returns a current copy of an app's repository, which is empty before the first push.
    pub(crate) async fn open(&self, app_id: &AppId) -> Result<Arc<LocalCopy>, RepositoryError> {
        for attempts_left in (1..=MAX_ATTEMPTS).rev() {
            let manifest = self.read_manifest(app_id).await?;
            let cached = self.copies().get(app_id.as_str(), Instant::now());
            if let Some(copy) = cached.as_ref().filter(|copy| copy.manifest == manifest) {
                return Ok(Arc::clone(copy));
            }
            let dir = match self.create_copy(app_id, &manifest, cached.as_deref()).await {
                Ok(dir) => Arc::new(dir),
                // Repacked meanwhile.
                Err(RepositoryError::MissingPack(_)) if attempts_left > 1 => continue,
                Err(err) => return Err(err),
            };
            return Ok(self.cache(app_id, LocalCopy::read(dir, manifest).await?));
        }
        Err(RepositoryError::TooManyConflicts)
    }

    async fn read_manifest(&self, app_id: &AppId) -> Result<Manifest, RepositoryError> {
        let Some(found) = self.blobstore.get(&file(app_id, MANIFEST)).await? else {
            let base = self.blobstore.version(&archive(app_id)).await?;
            return Ok(Manifest { base, ..Manifest::default() });
        };
        let text: Vec<_> = found.bytes.try_collect().await?;
        Ok(serde_json::from_slice(&text.concat())?)
    }

    /// Creates a local copy, reusing the objects of an outdated one.
    async fn create_copy(
        &self,
        app_id: &AppId,
        manifest: &Manifest,
        cached: Option<&LocalCopy>,
    ) -> Result<TempDir, RepositoryError> {
        let dir = tempfile::tempdir_in(&self.dir)?;
        let git = dir.path().join(".git");
        let cached = cached.filter(|cached| cached.manifest.base == manifest.base && !manifest.state.head.is_empty());
        if let (None, Some(_)) = (cached, &manifest.base) {
            let found = self.blobstore.get(&archive(app_id)).await?;
            let found = found.ok_or_else(|| RepositoryError::MissingPack(archive(app_id)))?;
            let reader = SyncIoBridge::new(StreamReader::new(found.bytes.map_err(io::Error::other)));
            let to = dir.path().to_owned();
            blocking(move || tar::Archive::new(reader).unpack(to)).await??;
        } else {
            drop(git::output(dir.path(), &["init", "--quiet", "--template=", "--initial-branch=main"]).await?);
        }
        if let Some(cached) = cached {
            let obsolete = cached.manifest.packs.iter().filter(|pack| !manifest.packs.contains(pack));
            let obsolete = obsolete.map(|pack| pack.name.clone()).collect();
            let from = cached.dir().join(".git");
            let to = git.clone();
            blocking(move || git_dir::link(&from, &to, &obsolete)).await??;
        }
        let on_disk = packs(dir.path()).await?;
        let missing = manifest.packs.iter().filter(|pack| !on_disk.contains(&pack.name)).cloned();
        let fetching = missing.map(|pack| self.fetch(app_id, pack, dir.path())).collect::<Vec<_>>();
        futures_util::stream::iter(fetching).buffer_unordered(MAX_CONCURRENT_FETCHES).try_collect::<()>().await?;
        prepare(&git)?;
        if !manifest.state.head.is_empty() {
            git_dir::write(&git, &manifest.state)?;
        }
        Ok(dir)
    }

    /// Downloads a pack, which git indexes and verifies.
    async fn fetch(&self, app_id: &AppId, pack: Pack, to: &Path) -> Result<(), RepositoryError> {
        let found = self.blobstore.get(&file(app_id, &pack.file)).await?;
        let found = found.ok_or(RepositoryError::MissingPack(pack.file))?;
        let mut command = git::git(to, &[]);
        command.args(["index-pack", "--stdin"]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.kill_on_drop(true).spawn()?;
        let mut stdin = child.stdin.take().ok_or_else(|| io::Error::other("git has no input"))?;
        let mut bytes = StreamReader::new(found.bytes.map_err(io::Error::other));
        let sent = tokio::io::copy(&mut bytes, &mut stdin).await;
        drop(stdin);
        match (sent, git::wait_for_output(child, "index-pack").await) {
            // After a broken pipe, git's own error is more useful.
            (Err(err), _) if err.kind() != io::ErrorKind::BrokenPipe => Err(err.into()),
            (_, exited) => Ok(exited.map(drop)?),
        }
    }

    /// Stores what a push has changed. Returns whether it has changed anything.
    pub(crate) async fn store(&self, app_id: &AppId, copy: &LocalCopy) -> Result<bool, RepositoryError> {
        // Other requests must not see the push before it is stored.
        self.copies().remove(app_id.as_str());
        let mut next = LocalCopy::read(Arc::clone(&copy.dir), copy.manifest.clone()).await?;
        point_head(copy.dir(), &mut next.state).await?;
        if next.state == copy.state {
            self.cache(app_id, LocalCopy { packs: copy.packs.clone(), ..next });
            return Ok(false);
        }
        let new = self.upload(app_id, copy.dir(), next.packs.difference(&copy.packs)).await?;
        let change = |current: &Manifest| current.with_push(&copy.manifest, &copy.state, &next.state, &new);
        let manifest = self.update_manifest(app_id, &new, change).await?;
        // Otherwise a concurrent push changed other refs, which the next request fetches.
        if manifest.state == next.state {
            self.cache(app_id, LocalCopy { manifest, ..next });
        }
        Ok(true)
    }

    /// Updates the manifest by compare-and-swap, so `change` may run several times. On a conflict, deletes the `new`
    /// packs.
    async fn update_manifest(
        &self,
        app_id: &AppId,
        new: &[Pack],
        change: impl Fn(&Manifest) -> Result<Manifest, PushConflict>,
    ) -> Result<Manifest, RepositoryError> {
        let name = file(app_id, MANIFEST);
        for _ in 0..MAX_ATTEMPTS {
            // Read the version first: if the manifest is newer, the replacement fails.
            let version = self.blobstore.version(&name).await?;
            let current = self.read_manifest(app_id).await?;
            let next = match change(&current) {
                Ok(next) => next,
                Err(err) => {
                    self.discard(app_id, &current, new).await;
                    return Err(err.into());
                }
            };
            // They are equal if an earlier attempt succeeded but its response was lost.
            if next == current
                || self.blobstore.replace(&name, version.as_deref(), serde_json::to_vec(&next)?.into()).await?
            {
                return Ok(next);
            }
        }
        Err(RepositoryError::TooManyConflicts)
    }

    async fn upload(
        &self,
        app_id: &AppId,
        dir: &Path,
        names: impl Iterator<Item = &String>,
    ) -> Result<Vec<Pack>, RepositoryError> {
        let mut packs = Vec::new();
        for name in names {
            let path = dir.join(format!(".git/objects/pack/{name}.pack"));
            let pack = Pack {
                file: format!("{}.pack", Uuid::new_v4()),
                name: name.clone(),
                size: tokio::fs::metadata(&path).await?.len(),
            };
            self.blobstore.put_file(&file(app_id, &pack.file), &path).await?;
            packs.push(pack);
        }
        Ok(packs)
    }

    /// Deletes those `packs` that the current manifest does not list. Leftovers are deleted with the app.
    async fn discard(&self, app_id: &AppId, current: &Manifest, packs: &[Pack]) {
        for pack in packs.iter().filter(|pack| !current.packs.contains(pack)) {
            if let Err(err) = self.blobstore.delete(&file(app_id, &pack.file)).await {
                warn!(%err, %app_id, pack.file, "cannot delete an unused pack");
            }
        }
    }

    /// Merges packs if a compaction is due. Pushes go on meanwhile, because only the change of the manifest takes the push
    /// lock. If a push comes in between, the new packs are dropped, and the compaction after that push starts over.
    pub(crate) async fn compact(&self, app_id: &AppId, locks: &PushLocks) -> Result<(), RepositoryError> {
        let _permit = self.compactions.acquire().await;
        match self.repack(app_id).await? {
            Some(repacked) => self.switch_to(app_id, repacked, locks).await,
            None => Ok(()),
        }
    }

    /// Repacks a private copy of the repository, and uploads the new packs.
    async fn repack(&self, app_id: &AppId) -> Result<Option<RepackedCopy>, RepositoryError> {
        let Some(shared) = self.copies().get(app_id.as_str(), Instant::now()) else { return Ok(None) };
        let Some(compaction) = shared.manifest.compaction() else { return Ok(None) };
        let dir = self.create_copy(app_id, &shared.manifest, Some(&shared)).await?;
        let copy = LocalCopy::read(Arc::new(dir), shared.manifest.clone()).await?;

        // git would leave out the objects that are also in the pack of a push that is not stored yet.
        if copy.packs != shared.packs {
            return Ok(None);
        }
        let arguments: &[&str] = match compaction {
            Compaction::Geometric => &["repack", "--quiet", "-d", "--geometric=2"],
            Compaction::Full => &["repack", "--quiet", "-d", "-a"],
        };
        git::output(copy.dir(), arguments).await?;
        let on_disk = packs(copy.dir()).await?;
        let new = self.upload(app_id, copy.dir(), on_disk.difference(&copy.packs)).await?;
        let retained = copy.manifest.packs.iter().filter(|pack| on_disk.contains(&pack.name));
        let next = Manifest {
            base: copy.manifest.base.clone().filter(|_| compaction == Compaction::Geometric),
            packs: retained.chain(&new).cloned().collect(),
            state: copy.state.clone(),
        };
        Ok(Some(RepackedCopy { copy: LocalCopy::read(copy.dir, next).await?, original: copy.manifest, new }))
    }

    /// Replaces the stored packs by the merged ones, unless a push has started since the repacking began.
    async fn switch_to(
        &self,
        app_id: &AppId,
        repacked: RepackedCopy,
        locks: &PushLocks,
    ) -> Result<(), RepositoryError> {
        let RepackedCopy { copy, original, new } = repacked;
        let Some(lock) = locks.acquire(app_id).await else {
            self.discard(app_id, &original, &new).await;
            return Ok(());
        };

        let next = copy.manifest.clone();
        let change = |current: &Manifest| {
            if *current == original || *current == next { Ok(next.clone()) } else { Err(PushConflict::Repacked) }
        };
        // Dropping the lock releases it too.
        match self.update_manifest(app_id, &new, change).await {
            Ok(_) => drop(self.cache(app_id, copy)),
            Err(RepositoryError::PushConflict(_)) => return Ok(()),
            Err(err) => return Err(err),
        }
        lock.release().await;

        self.discard(app_id, &next, &original.packs).await;
        if original.base.is_some() && next.base.is_none() {
            self.blobstore.delete(&archive(app_id)).await?;
        }
        Ok(())
    }

    /// Makes the next request create a new copy.
    pub(crate) fn invalidate(&self, app_id: &AppId) {
        self.copies().remove(app_id.as_str());
    }

    /// Evicts expired copies until the future is dropped.
    pub(crate) async fn evict_periodically(&self) {
        let mut interval = tokio::time::interval(MAX_AGE / 4);
        loop {
            interval.tick().await;
            self.copies().evict(Instant::now());
        }
    }

    fn cache(&self, app_id: &AppId, copy: LocalCopy) -> Arc<LocalCopy> {
        let bytes = git_dir::size(copy.dir());
        let copy = Arc::new(copy);
        self.copies().insert(app_id.as_str(), Arc::clone(&copy), bytes, Instant::now());
        copy
    }

    fn copies(&self) -> parking_lot::MutexGuard<'_, LruCache<LocalCopy>> {
        self.copies.lock()
    }
}

async fn packs(dir: &Path) -> io::Result<BTreeSet<String>> {
    let git = dir.join(".git");
    blocking(move || git_dir::packs(&git)).await?
}

async fn state(dir: &Path) -> Result<RefState, RepositoryError> {
    let lines = git::output(dir, &["for-each-ref", "--format=%(objectname) %(refname)"]).await?;
    let refs = lines.lines().filter_map(|line| line.split_once(' '));
    let refs = refs.map(|(commit, name)| (name.to_owned(), commit.to_owned())).collect();
    let (head, shallow) = git_dir::head_and_shallow(&dir.join(".git"))?;
    Ok(RefState { head, refs, shallow })
}

/// Points `HEAD` to an existing branch.
async fn point_head(dir: &Path, state: &mut RefState) -> Result<(), GitError> {
    let RefState { head, refs, .. } = state;
    if head.strip_prefix("ref: ").is_none_or(|name| refs.contains_key(name)) {
        return Ok(());
    }
    let first = DEFAULT_BRANCHES.iter().find(|first| refs.contains_key(**first)).copied();
    let first = first.or_else(|| refs.keys().map(String::as_str).find(|name| name.starts_with("refs/heads/")));
    if let Some(branch) = first {
        git::output(dir, &["symbolic-ref", "HEAD", branch]).await?;
        *head = format!("ref: {branch}");
    }
    Ok(())
}
