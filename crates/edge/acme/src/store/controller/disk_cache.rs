//! Caches certificates on disk for a router that starts while no controller is reachable: one private file per domain.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use flynn_tasks::blocking;
use tokio::sync::watch;
use tracing::error;

use super::RecordCache;
use crate::domain::Domain;
use crate::record::CertificateRecord;
use crate::store::StoreError;
use crate::store::json_files::{self, Cache};

/// Minimum time between writes, which batches bursts of changes.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// A directory and the records written to it.
pub(super) struct DiskCache {
    dir: PathBuf,
    written: BTreeMap<Domain, Arc<CertificateRecord>>,
}

impl DiskCache {
    pub(super) async fn open(dir: PathBuf) -> Result<Self, StoreError> {
        let read = blocking({
            let dir = dir.clone();
            move || {
                json_files::create_dir(&dir)?;
                json_files::remove_leftovers([dir.clone()], &[]);
                Cache::<CertificateRecord>::default().read(&dir)
            }
        });
        let what = format!("read the cached certificates in {}", dir.display());
        let read = read.await.flatten().map_err(|source| StoreError { what, source: Box::new(source) })?;
        let written = read.into_iter().map(|managed| (managed.domain.clone(), managed)).collect();
        Ok(Self { dir, written })
    }

    pub(super) fn records(&self) -> impl Iterator<Item = &Arc<CertificateRecord>> {
        self.written.values()
    }

    /// Writes changed records and deletes removed ones.
    async fn write(&mut self, now: BTreeMap<Domain, Arc<CertificateRecord>>) -> std::io::Result<()> {
        let removed: Vec<Domain> = self.written.keys().filter(|domain| !now.contains_key(*domain)).cloned().collect();
        for domain in removed {
            let path = file(&self.dir, &domain);
            blocking(move || json_files::remove(&path)).await??;
            self.written.remove(&domain);
        }
        for (domain, managed) in now {
            if self.written.get(&domain) != Some(&managed) {
                let path = file(&self.dir, &domain);
                let text = serde_json::to_vec(&*managed)?;
                blocking(move || json_files::replace(&path, &text)).await??;
                self.written.insert(domain, managed);
            }
        }
        Ok(())
    }
}

fn file(dir: &Path, domain: &Domain) -> PathBuf {
    dir.join(format!("{domain}.json"))
}

/// Writes the issued certificates after every change, until the sender is dropped.
pub(super) async fn write_updates(disk: Option<DiskCache>, mut cache: watch::Receiver<RecordCache>) {
    let Some(mut disk) = disk else { return };
    let mut failed = false;
    while cache.changed().await.is_ok() {
        let issued = {
            let cache = cache.borrow_and_update();
            let issued = cache.domains.iter().filter(|(_, entry)| entry.managed.issued.is_some());
            issued.map(|(domain, entry)| (domain.clone(), Arc::clone(&entry.managed))).collect()
        };
        match disk.write(issued).await {
            Ok(()) => failed = false,
            // Log only once: every write fails while the disk is full.
            Err(err) if !std::mem::replace(&mut failed, true) => {
                let dir = disk.dir.display();
                error!(%err, folder = %dir, "cannot cache certificates: a restart will need the controller");
            }
            Err(_) => {}
        }
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
}
