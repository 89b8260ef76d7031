//! Caches certificates on disk for a router that starts while no controller is reachable: one private file per domain.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tracing::error;

use super::RecordCache;
use crate::domain::Domain;
use crate::managed::Managed;
use crate::store::files::{self, Cache};
use crate::store::{StoreError, blocking};

/// Minimum time between writes, which batches bursts of changes.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// A directory and the records written to it.
pub(super) struct DiskCache {
    folder: PathBuf,
    written: BTreeMap<Domain, Arc<Managed>>,
}

impl DiskCache {
    pub(super) async fn open(folder: PathBuf) -> Result<Self, StoreError> {
        let read = blocking({
            let folder = folder.clone();
            move || {
                files::make(&folder)?;
                files::remove_leftovers([folder.clone()], &[]);
                Cache::<Managed>::default().read(&folder)
            }
        });
        let what = format!("read the kept certificates in {}", folder.display());
        let read = read.await.map_err(|source| StoreError { what, source: Box::new(source) })?;
        let written = read.into_iter().map(|managed| (managed.domain.clone(), managed)).collect();
        Ok(Self { folder, written })
    }

    pub(super) fn known(&self) -> impl Iterator<Item = &Arc<Managed>> {
        self.written.values()
    }

    /// Writes changed records and deletes removed ones.
    async fn write(&mut self, now: BTreeMap<Domain, Arc<Managed>>) -> std::io::Result<()> {
        let gone: Vec<Domain> = self.written.keys().filter(|domain| !now.contains_key(*domain)).cloned().collect();
        for domain in gone {
            let path = file(&self.folder, &domain);
            blocking(move || files::remove(&path)).await?;
            self.written.remove(&domain);
        }
        for (domain, managed) in now {
            if self.written.get(&domain) != Some(&managed) {
                let (path, text) = (file(&self.folder, &domain), serde_json::to_vec(&*managed)?);
                blocking(move || files::replace(&path, &text)).await?;
                self.written.insert(domain, managed);
            }
        }
        Ok(())
    }
}

fn file(folder: &Path, domain: &Domain) -> PathBuf {
    folder.join(format!("{domain}.json"))
}

/// Writes the issued certificates after every change, until the sender is dropped.
pub(super) async fn keep(kept: Option<DiskCache>, mut known: watch::Receiver<RecordCache>) {
    let Some(mut kept) = kept else { return };
    let mut failed = false;
    while known.changed().await.is_ok() {
        let issued = {
            let known = known.borrow_and_update();
            let issued = known.domains.iter().filter(|(_, entry)| entry.managed.issued.is_some());
            issued.map(|(domain, entry)| (domain.clone(), Arc::clone(&entry.managed))).collect()
        };
        match kept.write(issued).await {
            Ok(()) => failed = false,
            // Log only once: every write fails while the disk is full.
            Err(err) if !std::mem::replace(&mut failed, true) => {
                let folder = kept.folder.display();
                error!(%err, %folder, "certificates cannot be kept: a restart while no controller answers would be without");
            }
            Err(_) => {}
        }
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
}
