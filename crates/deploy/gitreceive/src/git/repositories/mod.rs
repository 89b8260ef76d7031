//! Repositories: kept in the blob store, used here.
//!
//! | File | |
//! |---|---|
//! | `/repos/ID/manifest.json` | [`Manifest`]: which packs there are, and what branches are |
//! | `/repos/ID/FILE.pack` | what one push has brought, or several that were packed anew |
//! | `/repos/ID.tar` | the whole repository until its next push, as the Go implementation has written it |
//!
//! **Invariant:** the manifest is replaced by who has read it, or not at all: of two pushes at once, none is lost.
//! **Invariant:** a pack is whole before the manifest names it, and goes after the manifest has forgotten it.

mod copies;
mod files;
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
use futures_util::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::time::Instant;
use tokio_util::io::{StreamReader, SyncIoBridge};
use tracing::warn;
use uuid::Uuid;

pub(crate) use self::copies::AGE;
use self::copies::Copies;
pub(crate) use self::files::prepare;
pub use self::manifest::Overtaken;
use self::manifest::{Compaction, Manifest, Pack, State};
use crate::blocking::blocking;
use crate::git::{self, GitError};

/// Branches that a clone gets when the repository names none that exists, in this order.
const FIRST: [&str; 2] = ["refs/heads/main", "refs/heads/master"];
/// Packs that are fetched at once.
const AT_ONCE: usize = 4;
/// How often a copy or a change is begun anew because others have changed the repository.
const TRIES: usize = 5;

/// Why a repository cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RepositoryError {
    #[error("fetch the repository")]
    Fetch(#[from] ClientError),
    #[error("store the repository")]
    Store(#[from] PutError),
    #[error("lay out the repository")]
    Files(#[from] io::Error),
    #[error("read what the repository is made of")]
    Manifest(#[from] serde_json::Error),
    #[error("the repository's pack {0} is gone")]
    Gone(String),
    #[error(transparent)]
    Overtaken(#[from] Overtaken),
    #[error("the repository changes all the time")]
    Restless,
    #[error(transparent)]
    Git(#[from] GitError),
}

/// Copies of the repositories that were asked for lately.
pub(crate) struct Repositories {
    blobstore: Blobstore,
    folder: PathBuf,
    copies: Mutex<Copies<Copy>>,
}

/// A repository as the blob store has it. Its files stay until nobody uses them.
#[derive(Debug)]
pub(crate) struct Copy {
    folder: Arc<TempDir>,
    manifest: Manifest,
    state: State,
    /// What the blob store has, too.
    packs: BTreeSet<String>,
}

impl Copy {
    /// Has `.git` in it.
    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    async fn of(folder: Arc<TempDir>, manifest: Manifest) -> Result<Self, RepositoryError> {
        let (state, packs) = (state(folder.path()).await?, packs(folder.path()).await?);
        Ok(Self { folder, manifest, state, packs })
    }
}

fn archive(app_id: &str) -> String {
    format!("/repos/{app_id}.tar")
}

fn file(app_id: &str, name: &str) -> String {
    format!("/repos/{app_id}/{name}")
}

const MANIFEST: &str = "manifest.json";

impl Repositories {
    pub(crate) fn new(blobstore: Blobstore, folder: PathBuf) -> Self {
        Self { blobstore, folder, copies: Mutex::default() }
    }

    /// The repository of an app as it is now; an empty one if nothing was pushed yet.
    pub(crate) async fn open(&self, app_id: &str) -> Result<Arc<Copy>, RepositoryError> {
        for tries in (1..=TRIES).rev() {
            let manifest = self.find(app_id).await?;
            let known = self.copies().get(app_id, Instant::now());
            if let Some(copy) = known.as_ref().filter(|copy| copy.manifest == manifest) {
                return Ok(Arc::clone(copy));
            }
            let folder = match self.lay_out(app_id, &manifest, known.as_deref()).await {
                Ok(folder) => Arc::new(folder),
                // Packed anew meanwhile.
                Err(RepositoryError::Gone(_)) if tries > 1 => continue,
                Err(err) => return Err(err),
            };
            return Ok(self.keep(app_id, Copy::of(folder, manifest).await?));
        }
        Err(RepositoryError::Restless)
    }

    async fn find(&self, app_id: &str) -> Result<Manifest, RepositoryError> {
        let Some(found) = self.blobstore.get(&file(app_id, MANIFEST)).await? else {
            let base = self.blobstore.version(&archive(app_id)).await?;
            return Ok(Manifest { base, ..Manifest::default() });
        };
        let text: Vec<_> = found.bytes.try_collect().await?;
        Ok(serde_json::from_slice(&text.concat())?)
    }

    /// Makes a copy, by what an earlier one has already.
    async fn lay_out(
        &self,
        app_id: &str,
        manifest: &Manifest,
        known: Option<&Copy>,
    ) -> Result<TempDir, RepositoryError> {
        let folder = tempfile::tempdir_in(&self.folder)?;
        let git = folder.path().join(".git");
        let known = known.filter(|known| known.manifest.base == manifest.base && !manifest.state.head.is_empty());
        if let (None, Some(_)) = (known, &manifest.base) {
            let found = self.blobstore.get(&archive(app_id)).await?;
            let found = found.ok_or_else(|| RepositoryError::Gone(archive(app_id)))?;
            let reader = SyncIoBridge::new(StreamReader::new(found.bytes.map_err(io::Error::other)));
            let to = folder.path().to_owned();
            blocking(move || tar::Archive::new(reader).unpack(to)).await??;
        } else {
            drop(git::output(folder.path(), &["init", "--quiet", "--template=", "--initial-branch=main"]).await?);
        }
        if let Some(known) = known {
            let left = known.manifest.packs.iter().filter(|pack| !manifest.packs.contains(pack));
            let left = left.map(|pack| pack.name.clone()).collect();
            let (from, to) = (known.folder().join(".git"), git.clone());
            blocking(move || files::link(&from, &to, &left)).await??;
        }
        let there = packs(folder.path()).await?;
        let missing = manifest.packs.iter().filter(|pack| !there.contains(&pack.name)).cloned();
        let fetching = missing.map(|pack| self.fetch(app_id, pack, folder.path())).collect::<Vec<_>>();
        futures_util::stream::iter(fetching).buffer_unordered(AT_ONCE).try_collect::<()>().await?;
        prepare(&git)?;
        if !manifest.state.head.is_empty() {
            files::write(&git, &manifest.state)?;
        }
        Ok(folder)
    }

    /// Git makes the pack's index, and sees whether it is sound.
    async fn fetch(&self, app_id: &str, pack: Pack, to: &Path) -> Result<(), RepositoryError> {
        let found = self.blobstore.get(&file(app_id, &pack.file)).await?;
        let found = found.ok_or(RepositoryError::Gone(pack.file))?;
        let mut command = git::git(to, &[]);
        command.args(["index-pack", "--stdin"]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.kill_on_drop(true).spawn()?;
        let mut stdin = child.stdin.take().ok_or_else(|| io::Error::other("git has no input"))?;
        let mut bytes = StreamReader::new(found.bytes.map_err(io::Error::other));
        let sent = tokio::io::copy(&mut bytes, &mut stdin).await;
        drop(stdin);
        match (sent, git::ended(child, "index-pack").await) {
            // Git says why it reads no more.
            (Err(err), _) if err.kind() != io::ErrorKind::BrokenPipe => Err(err.into()),
            (_, ended) => Ok(ended.map(drop)?),
        }
    }

    /// Stores what a push has changed.
    pub(crate) async fn store(&self, app_id: &str, copy: &Copy) -> Result<(), RepositoryError> {
        // Until it is stored, others must not take it for what is.
        self.copies().remove(app_id);
        let mut next = Copy::of(Arc::clone(&copy.folder), copy.manifest.clone()).await?;
        point_head(copy.folder(), &mut next.state).await?;
        if next.state == copy.state {
            self.keep(app_id, Copy { packs: copy.packs.clone(), ..next });
            return Ok(());
        }
        let new = self.upload(app_id, copy.folder(), next.packs.difference(&copy.packs)).await?;
        let change = |now: &Manifest| now.with_push(&copy.manifest, &copy.state, &next.state, &new);
        let manifest = self.change(app_id, &new, change).await?;
        // Else another push has changed other branches: they are fetched when somebody asks.
        if manifest.state == next.state {
            self.keep(app_id, Copy { manifest, ..next });
        }
        Ok(())
    }

    /// Replaces the manifest by what `change` makes of it, which may be called again. `new` are packs for it; when the change
    /// is not possible any more, they go.
    async fn change(
        &self,
        app_id: &str,
        new: &[Pack],
        change: impl Fn(&Manifest) -> Result<Manifest, Overtaken>,
    ) -> Result<Manifest, RepositoryError> {
        let name = file(app_id, MANIFEST);
        for _ in 0..TRIES {
            // In this order: what is read is of this version, or of a later one, whose replacement fails.
            let version = self.blobstore.version(&name).await?;
            let now = self.find(app_id).await?;
            let next = match change(&now) {
                Ok(next) => next,
                Err(err) => {
                    self.discard(app_id, &now, new).await;
                    return Err(err.into());
                }
            };
            // Equal after a change whose answer was lost.
            if next == now
                || self.blobstore.replace(&name, version.as_deref(), serde_json::to_vec(&next)?.into()).await?
            {
                return Ok(next);
            }
        }
        Err(RepositoryError::Restless)
    }

    async fn upload(
        &self,
        app_id: &str,
        folder: &Path,
        names: impl Iterator<Item = &String>,
    ) -> Result<Vec<Pack>, RepositoryError> {
        let mut packs = Vec::new();
        for name in names {
            let path = folder.join(format!(".git/objects/pack/{name}.pack"));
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

    /// Removes packs that the manifest, as it is now, does not name. What stays all the same goes with the app.
    async fn discard(&self, app_id: &str, now: &Manifest, packs: &[Pack]) {
        for pack in packs.iter().filter(|pack| !now.packs.contains(pack)) {
            if let Err(err) = self.blobstore.delete(&file(app_id, &pack.file)).await {
                warn!(%err, app_id, pack.file, "a pack of no use is left");
            }
        }
    }

    /// Makes few packs of many, when it is time. Whoever calls this has the right to push.
    pub(crate) async fn compact(&self, app_id: &str) -> Result<(), RepositoryError> {
        let Some(copy) = self.copies().get(app_id, Instant::now()) else { return Ok(()) };
        let Some(compaction) = copy.manifest.compaction() else { return Ok(()) };
        self.copies().remove(app_id);
        let how: &[&str] = match compaction {
            Compaction::Small => &["repack", "--quiet", "-d", "--geometric=2"],
            Compaction::Whole => &["repack", "--quiet", "-d", "-a"],
        };
        git::output(copy.folder(), how).await?;
        let there = packs(copy.folder()).await?;
        let new = self.upload(app_id, copy.folder(), there.difference(&copy.packs)).await?;
        let kept = copy.manifest.packs.iter().filter(|pack| there.contains(&pack.name));
        let next = Manifest {
            base: copy.manifest.base.clone().filter(|_| compaction == Compaction::Small),
            packs: kept.chain(&new).cloned().collect(),
            state: copy.state.clone(),
        };
        let change = |now: &Manifest| {
            if *now == copy.manifest || *now == next { Ok(next.clone()) } else { Err(Overtaken::Packed) }
        };
        self.change(app_id, &new, change).await?;
        self.discard(app_id, &next, &copy.manifest.packs).await;
        if copy.manifest.base.is_some() && next.base.is_none() {
            self.blobstore.delete(&archive(app_id)).await?;
        }
        self.keep(app_id, Copy::of(Arc::clone(&copy.folder), next).await?);
        Ok(())
    }

    /// Has the next request get a new copy.
    pub(crate) fn forget(&self, app_id: &str) {
        self.copies().remove(app_id);
    }

    /// Forgets copies that nobody has used for long, until it is dropped.
    pub(crate) async fn evict(&self) {
        let mut interval = tokio::time::interval(AGE / 4);
        loop {
            interval.tick().await;
            self.copies().evict(Instant::now());
        }
    }

    fn keep(&self, app_id: &str, copy: Copy) -> Arc<Copy> {
        let (bytes, copy) = (files::size(copy.folder()), Arc::new(copy));
        self.copies().insert(app_id, Arc::clone(&copy), bytes, Instant::now());
        copy
    }

    fn copies(&self) -> parking_lot::MutexGuard<'_, Copies<Copy>> {
        self.copies.lock()
    }
}

async fn packs(folder: &Path) -> io::Result<BTreeSet<String>> {
    let git = folder.join(".git");
    blocking(move || files::packs(&git)).await?
}

async fn state(folder: &Path) -> Result<State, RepositoryError> {
    let lines = git::output(folder, &["for-each-ref", "--format=%(objectname) %(refname)"]).await?;
    let refs = lines.lines().filter_map(|line| line.split_once(' '));
    let refs = refs.map(|(commit, name)| (name.to_owned(), commit.to_owned())).collect();
    let (head, shallow) = files::head_and_shallow(&folder.join(".git"))?;
    Ok(State { head, refs, shallow })
}

/// Lets clones begin with a branch that exists.
async fn point_head(folder: &Path, state: &mut State) -> Result<(), GitError> {
    let State { head, refs, .. } = state;
    if head.strip_prefix("ref: ").is_none_or(|name| refs.contains_key(name)) {
        return Ok(());
    }
    let first = FIRST.iter().find(|first| refs.contains_key(**first)).copied();
    let first = first.or_else(|| refs.keys().map(String::as_str).find(|name| name.starts_with("refs/heads/")));
    if let Some(branch) = first {
        git::output(folder, &["symbolic-ref", "HEAD", branch]).await?;
        *head = format!("ref: {branch}");
    }
    Ok(())
}
