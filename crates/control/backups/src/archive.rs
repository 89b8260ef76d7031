//! Writes the archive of a backup as a stream, in the layouts of `flynn_backup::complete`.

use std::collections::BTreeSet;
use std::io;

use flynn_backup::cluster::{APPS, DUMPS};
use flynn_backup::complete::{self, CONTENTS, FAILED_SUFFIX, ITEMS, ListedItem, PLATFORM, WITHOUT_INSTANCES};
use flynn_backup_plan::copies::{Precision, is_unwanted};
use flynn_core::{ApiState, network};
use flynn_destination::ArchiveWriter;
use flynn_destination::streams::{self, Chunks};
use flynn_store as store;
use flynn_store::{Error, Result};
use flynn_types::backup::{BackupOptions, Contents, ItemKind};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::oneshot;

use crate::failure::failure;
use crate::items::{self, Item, Listing, VolumeFormat};
use crate::{job, system_apps};

/// Scripts know these words from earlier clients.
const PLATFORM_FAILURE: &str = "error dumping postgres database: error running postgres export";

/// Returns one archive with all data, for `flynn cluster backup`.
///
/// Only a caller that looks at the contents may set `skips_unreadable`. Any other would take the archive for a complete one.
pub(crate) fn whole(api: &ApiState, options: BackupOptions, skips_unreadable: bool) -> Chunks {
    let api = api.clone();
    ArchiveWriter::stream(|writer| async move {
        let (mut contents, items) = add_platform(&api, &writer).await?;
        for item in items {
            let Err(err) = add_item(&api, &writer, &item, options, &mut contents).await else { continue };

            let (description, reason) = (&item.listed.description, err.message());
            if !skips_unreadable {
                return Err(failure(format!("cannot back up {description}: {reason}")).into());
            }
            complete::leave_out_unreadable(&mut contents, description, &reason);
        }
        writer.add_json(CONTENTS, &contents).await
    })
}

/// Returns the archive of a stored backup, which only lists the databases and volumes, and its contents once it is complete.
pub(crate) fn platform(api: &ApiState, options: BackupOptions) -> (Chunks, oneshot::Receiver<Contents>) {
    let (api, (finished, contents)) = (api.clone(), oneshot::channel());
    let archive = ArchiveWriter::stream(|writer| async move {
        let (mut contents, items) = add_platform(&api, &writer).await?;
        let listed: Vec<ListedItem> = items.into_iter().map(|item| item.listed).collect();

        // These stay in the list, so that a restore finds their earlier copies.
        for item in listed.iter().filter(|item| is_unwanted(item, options)) {
            contents.left_out.push(format!("{}, as requested", item.description));
        }

        writer.add_json(ITEMS, &listed).await?;
        writer.add_json(CONTENTS, &contents).await?;
        let _ = finished.send(contents); // the backup may have been given up
        Ok(())
    });
    (archive, contents)
}

/// Adds the platform's members. Returns the contents so far, and the items that the platform's records refer to.
async fn add_platform(api: &ApiState, writer: &ArchiveWriter) -> Result<(Contents, Vec<Item>)> {
    // The controller's own database is dumped at some moment between the two listings.
    let before = Listing::read(api).await?;
    let dumped = add_platform_dump(api, writer).await;
    let platform_bytes = dumped.map_err(|err| failure(format!("{PLATFORM_FAILURE}: {}", err.message())))?;
    let listing = Listing::read(api).await?;

    let mut contents = Contents { platform_bytes, network: network::policy(api).await?, ..Contents::default() };
    for resource in &listing.in_platform {
        contents.databases.push(items::describe_database(api, resource, listing.app_of(resource)).await?);
    }

    contents.left_out = listing.left_out;
    let present: BTreeSet<_> = listing.items.iter().map(|item| &item.listed.id).collect();
    for gone in before.items.iter().filter(|item| !present.contains(&item.listed.id)) {
        contents.left_out.push(format!("{}, which was deleted during the backup", gone.listed.description));
    }
    contents.left_out.extend(other_omissions(api).await?);
    Ok((contents, listing.items))
}

async fn add_platform_dump(api: &ApiState, writer: &ArchiveWriter) -> Result<u64> {
    if !flynn_database::saved_dumps::waiting(&mut *api.sql().await?).await?.is_empty() {
        return Err(failure("the cluster is still loading the databases of its last restore"));
    }
    let described = system_apps::describe(api).await?;
    writer.add_json(APPS, &described).await?;

    let mut job = DUMPS[0].job(&described).ok_or_else(|| failure("the app postgres has no release"))?;
    job.env.insert(WITHOUT_INSTANCES.to_owned(), "true".to_owned());
    let dump = job::run(api, DUMPS[0].app, job, streams::from_bytes(""), writer.note_taker()).await?;
    Ok(writer.add(PLATFORM, dump).await?)
}

async fn add_item(
    api: &ApiState,
    writer: &ArchiveWriter,
    item: &Item,
    options: BackupOptions,
    contents: &mut Contents,
) -> Result<()> {
    let description = &item.listed.description;
    if is_unwanted(&item.listed, options) {
        contents.left_out.push(format!("{description}, as requested"));
    } else if let Some(host) = item.absent_host(api).await? {
        // The other apps need their backup all the more.
        contents.is_incomplete = true;
        contents.left_out.push(format!("{description}, because its host {host} is down"));
    } else if was_deleted(api, &item.listed).await? {
        contents.left_out.push(format!("{description}, which was deleted during the backup"));
    } else {
        let copy = item.read(api, Precision::BestEffort, VolumeFormat::CompressedStream).await?;
        add_data(writer, &copy.member()?, copy.data).await?;
        contents.databases.extend(copy.contents.databases);
        contents.volumes.extend(copy.contents.volumes);
        contents.left_out.extend(copy.contents.left_out.iter().map(|text| format!("{text} ({description})")));
    }
    Ok(())
}

/// Adds a member. If its data breaks off, this fails, but leaves an archive that can take more members.
async fn add_data(writer: &ArchiveWriter, member: &str, data: Chunks) -> io::Result<()> {
    let (failed, mut error) = oneshot::channel();
    let until_error = stream::unfold((data, failed), |(mut data, failed)| async move {
        match data.try_next().await {
            Ok(chunk) => Some((Ok(chunk?), (data, failed))),
            Err(err) => {
                let _ = failed.send(err); // the backup may have been given up
                None
            }
        }
    });
    writer.add(member, until_error.boxed()).await?;

    let Ok(err) = error.try_recv() else { return Ok(()) };
    writer.add(&format!("{member}{FAILED_SUFFIX}"), streams::from_bytes(format!("{err}\n"))).await?;
    Err(err)
}

/// Returns whether the item is a database that has been deleted since its listing.
pub(crate) async fn was_deleted(api: &ApiState, item: &ListedItem) -> Result<bool> {
    if item.kind != ItemKind::Database {
        return Ok(false);
    }
    let found = store::resource::get(&mut *api.sql().await?, store::parse_uuid(&item.id)?).await;
    Ok(matches!(found, Err(Error::NotFound)))
}

async fn other_omissions(api: &ApiState) -> Result<Vec<String>> {
    let sql = &mut *api.sql().await?;
    let mut left_out = Vec::new();

    let env = flynn_instances::release_of(sql, "blobstore").await?.env;
    let backend = env.get("DEFAULT_BACKEND").or(env.get("BACKEND"));
    if let Some(backend) = backend.filter(|name| !["", "postgres", "volumes"].contains(&name.as_str())) {
        left_out.push(format!("pushed code and images, which the blob store keeps in its backend {backend}"));
    }
    if !store::deleted::list(sql).await?.is_empty() {
        left_out.push("the deleted apps and resources that `flynn undelete` lists".to_owned());
    }
    Ok(left_out)
}

#[cfg(test)]
mod tests {
    use flynn_types::backup::SavedVolume;

    use super::*;

    #[tokio::test]
    async fn a_dump_that_breaks_off_costs_the_next_item_nothing() {
        let archive = ArchiveWriter::stream(|writer| async move {
            for member in [APPS, PLATFORM] {
                writer.add(member, streams::from_bytes("{}")).await?;
            }
            let (mut contents, volume) = (Contents::default(), SavedVolume::default());

            let broken = streams::from_bytes(vec![0; 3 << 20]).chain(stream::iter([Err(io::Error::other("lost"))]));
            let err = add_data(&writer, "orders.dump", broken.boxed()).await.unwrap_err();
            complete::leave_out_unreadable(&mut contents, "orders", &err.to_string());

            add_data(&writer, &volume.member(), streams::from_bytes("files")).await?;
            contents.volumes.push(volume);
            writer.add_json(CONTENTS, &contents).await
        });

        let contents = streams::consume(archive, |input| complete::verify(input, |_| {})).await.unwrap();

        assert_eq!(Vec::from_iter(complete::unreadable_items(&contents)), [("orders", "lost")]);
        assert!(contents.is_incomplete && contents.volumes.len() == 1);
    }
}
