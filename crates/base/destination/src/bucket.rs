//! Writes, reads and deletes the encrypted objects of a destination.

use std::collections::BTreeSet;
use std::error::Error as _;
use std::io;
use std::sync::Arc;

use flynn_archive::Key;
use flynn_types::backup::Destination;
use futures_util::TryStreamExt as _;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt as _};

use crate::copies::{self, Candidate, ItemData};
use crate::providers::Retries;
use crate::streams::{self, Chunks};
use crate::upload::Uploader;
use crate::{names, providers, restic};

const MIN_PART_BYTES: u64 = 8 << 20;
/// A stream buffers four chunks. In slices of this size, a download is one part ahead of its reader instead of four.
const SLICE_BYTES: usize = 2 << 20;
/// Half of what stores allow for one object.
const PLANNED_PARTS: u64 = 5000;

/// Cheap to clone.
#[derive(Clone)]
pub struct Bucket {
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) uploader: Arc<Uploader>,
    destination: Arc<Destination>,
    key: Key,
}

/// The error codes of S3, Google and Azure that a wrong setting causes, with their meanings.
const MISTAKES: [(&str, &str); 7] = [
    ("AccessDenied", "the credentials must allow reading, writing, listing and deleting objects"),
    ("NoSuchBucket", "the bucket does not exist"),
    ("ContainerNotFound", "the container does not exist"),
    ("InvalidAccessKeyId", "the store does not know AWS_ACCESS_KEY_ID"),
    ("SignatureDoesNotMatch", "the store refuses the secret of the credentials"),
    ("AuthorizationHeaderMalformed", "the bucket may be in another region than S3_REGION"),
    ("AuthenticationFailed", "the store refuses the credentials"),
];

/// Parts of the libraries' messages that a wrong endpoint causes, with what the operator can do about them.
const ENDPOINT_MISTAKES: [(&str, &str); 3] = [
    ("invalid peer certificate", "the store needs a current certificate for its name from a public authority"),
    ("received corrupt message", "the endpoint does not speak TLS; check its port, or begin its URL with http://"),
    ("non-partial response", "the store cannot send parts of an object, which restores need; use another store"),
];

/// The library's messages may quote a whole page, and lack the reason why a connection has failed.
pub(crate) fn store_error(err: object_store::Error) -> io::Error {
    let details = err.to_string().replace(char::is_control, " ");
    if let Some(code) = xml_element(&details, "Code") {
        let meaning = MISTAKES.iter().find(|(known, _)| *known == code).map(|(_, meaning)| *meaning);
        let meaning = meaning.unwrap_or("the store refuses the request");
        let message = xml_element(&details, "Message").map(|text| format!(": {text:.300}")).unwrap_or_default();
        return io::Error::other(format!("the destination failed: {meaning} ({code:.100}{message})"));
    }

    let causes = std::iter::successors(err.source(), |cause| (*cause).source());
    let root_cause = causes.last().map(ToString::to_string).filter(|cause| !err.to_string().contains(cause));
    let reason = root_cause.as_deref().unwrap_or(&details);
    if let Some((_, remedy)) = ENDPOINT_MISTAKES.iter().find(|(known, _)| reason.contains(known)) {
        return io::Error::other(format!("the destination failed: {remedy} ({reason:.300})"));
    }

    match root_cause {
        Some(reason) => io::Error::other(format!("the destination failed: {reason:.200} ({details:.300})")),
        None => io::Error::other(format!("the destination failed: {details:.500}")),
    }
}

/// Returns the text of an element of a store's error document.
fn xml_element<'a>(document: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = document.split_once(&format!("<{name}>"))?;
    let (text, _) = rest.split_once(&format!("</{name}>"))?;
    Some(text.trim().trim_start_matches("<![CDATA[").trim_end_matches("]]>"))
}

impl Bucket {
    /// Sends no request yet. A request fails within seconds if the store is down.
    pub fn open(destination: &Destination) -> io::Result<Self> {
        Self::open_with(destination, Retries::Brief)
    }

    /// Like [`Self::open`], but a request outlasts a restart of the store, which would otherwise cost a whole copy or restore.
    pub fn open_for_transfers(destination: &Destination) -> io::Result<Self> {
        Self::open_with(destination, Retries::Long)
    }

    fn open_with(destination: &Destination, retries: Retries) -> io::Result<Self> {
        let store = providers::connect(destination, retries)?;
        let uploader = Arc::new(Uploader::new(destination.clone(), retries, store.clone()));
        let key = destination.key.expose().parse()?;
        Ok(Self { store, uploader, destination: Arc::new(destination.clone()), key })
    }

    /// Fails unless the credentials allow everything that backups and restores do.
    pub async fn check(&self) -> io::Result<()> {
        const NAME: &str = "check";
        self.write(NAME, streams::from_bytes(NAME), 0).await?;
        self.read(NAME).await?.try_collect::<Vec<_>>().await?;
        self.delete(NAME).await?;
        self.good_backups().await.map(drop)
    }

    /// An object can have 78 GiB, or twice `expected_bytes` if that is more.
    pub async fn write(&self, name: &str, plain: Chunks, expected_bytes: u64) -> io::Result<()> {
        let recipients = self.key.recipients();
        let encrypted = streams::transform(plain, move |input, output| {
            let mut output = recipients.encrypt(output)?;
            io::copy(input, &mut output)?;
            output.finish().map(drop)
        });

        let part_bytes = MIN_PART_BYTES.max(expected_bytes / PLANNED_PARTS) as usize;
        Box::pin(self.uploader.upload(&name.into(), encrypted, part_bytes)).await
    }

    /// Fetches range by range, so the reader may pause for as long as it likes.
    ///
    /// Fails with [`io::ErrorKind::NotFound`] if there is no such object.
    pub async fn read(&self, name: &str) -> io::Result<Chunks> {
        let (store, path, key) = (self.store.clone(), Path::from(name), self.key.clone());
        let size = match store.head(&path).await {
            Err(object_store::Error::NotFound { .. }) => {
                return Err(io::Error::new(io::ErrorKind::NotFound, format!("the destination has no file {name}")));
            }
            found => found.map_err(store_error)?.size,
        };
        let encrypted = streams::from_task(|output| async move {
            for start in (0..size).step_by(MIN_PART_BYTES as usize) {
                let part =
                    store.get_range(&path, start..size.min(start + MIN_PART_BYTES)).await.map_err(store_error)?;
                for slice in part.chunks(SLICE_BYTES) {
                    output.0.send(part.slice_ref(slice)).await.map_err(io::Error::other)?;
                }
            }
            Ok(())
        });
        Ok(streams::transform(encrypted, move |input, output| io::copy(&mut key.decrypt(input)?, output).map(drop)))
    }

    /// Succeeds if there is no such object.
    pub async fn delete(&self, name: &str) -> io::Result<()> {
        match self.store.delete(&name.into()).await {
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            deleted => deleted.map_err(store_error),
        }
    }

    pub async fn has(&self, name: &str) -> io::Result<bool> {
        match self.store.head(&name.into()).await {
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            found => found.map(|_| true).map_err(store_error),
        }
    }

    /// Returns the whole names of all objects below a folder.
    pub async fn list(&self, folder: &str) -> io::Result<BTreeSet<String>> {
        let objects = self.store.list(Some(&folder.into()));
        objects.map_ok(|object| object.location.to_string()).try_collect().await.map_err(store_error)
    }

    /// Returns the names of all objects of backups and copies.
    pub async fn list_backups_and_copies(&self) -> io::Result<BTreeSet<String>> {
        let mut listing = self.list(names::FOLDER).await?;
        listing.append(&mut self.list(names::ITEMS_FOLDER).await?);
        Ok(listing)
    }

    /// Returns the ids of the backups that have passed their proof, oldest first.
    pub async fn good_backups(&self) -> io::Result<Vec<String>> {
        Ok(names::good_backups(&self.list(names::FOLDER).await?))
    }

    /// Returns whether the newest good backup was encrypted with another key than ours.
    pub async fn has_other_key(&self) -> io::Result<bool> {
        let Some(newest) = self.good_backups().await?.pop() else { return Ok(false) };
        let outcome = self.read(&names::proof(&newest)).await?.try_collect::<Vec<_>>().await;
        Ok(outcome.is_err_and(|err| err.kind() == io::ErrorKind::PermissionDenied))
    }

    /// Returns a backup with the copies of all its items, from nothing but the bucket.
    ///
    /// An item that has no copy in this backup gets an earlier one.
    pub async fn whole_backup(&self, id: &str) -> io::Result<Chunks> {
        let archive = self.read(&names::archive(id)).await?;
        let (bucket, id) = (self.clone(), id.to_owned());
        Ok(copies::assemble(id.clone(), archive, None, move |item| bucket.clone().open_copy(id.clone(), item)))
    }

    /// Opens an item's copy in the backup `id`, or else its best earlier one.
    pub async fn open_copy(self, id: String, item: String) -> io::Result<Option<(Candidate, ItemData)>> {
        let listing = self.list(&format!("{}/{item}", names::ITEMS_FOLDER)).await?;
        let candidates = names::candidates(&listing, &id, &item);
        let Some(chosen) = copies::choose(candidates, Some(&id)) else { return Ok(None) };

        let archive = self.read(&names::copy(&chosen.backup, &item)).await?;
        let copy = ItemData::from_archive(archive).await?;
        Ok(Some((chosen, restic::with_destination(copy, &self.destination).await?)))
    }
}
