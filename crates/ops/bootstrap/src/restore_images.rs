//! Brings the optional images that a backup needs to the hosts, before the restore changes anything.

use std::collections::BTreeSet;
use std::io::{self, BufReader, Read};
use std::time::Duration;

use flate2::read::MultiGzDecoder;
use flynn_backup::BackupFile;
use flynn_backup::runner::STACK;
use flynn_types::engine::{IMAGE_OVERRIDE, PLATFORM_SERVER, TenantId};
use flynn_types::image::Artifact;
use flynn_types::parts::{self, PARTS, Parts};
use flynn_update::Usage;
use tokio::time::Instant;

use crate::cluster::{InitialHosts, POLL_INTERVAL};
use crate::error::{Result, ResultExt as _, failure};
use crate::report::Report;
use crate::sql_dump::SqlDump;
use crate::step::Step;

const REPORT_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) async fn download(
    backup: &BackupFile,
    steps: &[Step],
    hosts: &InitialHosts,
    report: &mut Report,
) -> Result<()> {
    for (name, chosen) in needed_images(backup)?.images() {
        let step = steps.iter().find(|step| step.id == format!("{name}-image"));
        let Some(image) = step.and_then(|step| step.fields.get("artifact")) else { continue };
        let image: Artifact =
            serde_json::from_value(image.clone()).with_context(|| format!("read the image {name}"))?;
        let layers: Vec<_> = parts::mountspecs(&image, chosen).into_iter().map(|layer| layer.id).collect();

        let failed =
            |reason| failure(format!("nothing was restored, because the backup needs the image {name}: {reason}"));
        let started_at = Instant::now();
        let mut reported_at = None::<Instant>;
        loop {
            let clients = hosts.hosts.iter().map(|host| &host.client);
            let download =
                flynn_host_client::download_on_all(clients, &layers, started_at.elapsed()).await.map_err(failed)?;
            if download.is_finished() {
                break;
            }
            if reported_at.is_none_or(|time| time.elapsed() >= REPORT_INTERVAL) {
                report.plain(&format!("downloading the image {name}: {download}"));
                reported_at = Some(Instant::now());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

fn needed_images(backup: &BackupFile) -> Result<Usage> {
    let reading = || "read the backup".to_owned();
    let mut images = needed_stacks(backup.platform_dump().with_context(reading)?).with_context(reading)?;

    let platform = backup.env_of(PLATFORM_SERVER).and_then(|env| env.get(IMAGE_OVERRIDE));
    images.add(platform.map_or(PLATFORM_SERVER, String::as_str), None);

    let databases = backup.contents.iter().flat_map(|contents| &contents.databases);
    for tenant in databases.filter_map(|saved| TenantId::parse(&saved.external_id)) {
        images.add(tenant.instance.engine.image, None);
    }
    Ok(images)
}

/// Reads the controller's tables in a compressed SQL dump. An app's older releases count too, because of rollbacks.
fn needed_stacks(dump: impl Read) -> io::Result<Usage> {
    let mut dump = SqlDump::new(BufReader::new(MultiGzDecoder::new(dump)));

    // A stack's base is needed even if the dump has no slug.
    let mut parts_of_slugs = BTreeSet::from([Some(Parts::new())]);

    // A dump has its tables in alphabetical order.
    dump.for_each_row("artifacts", "layer_url_template", |row| {
        if row.is_null("deleted_at") && row.json("meta").get("slugbuilder.process_types").is_some() {
            parts_of_slugs.insert(row.json("manifest")["meta"][PARTS].as_str().map(parts::parse));
        }
    })?;

    let mut stacks = BTreeSet::new();
    dump.for_each_row("releases", "processes", |row| {
        let meta = row.json("meta");
        let stack = meta[STACK].as_str();
        // The oldest slugs do not record their stack.
        let has_slug = stack.map_or(meta["git"] == "true", |stack| stack != "container");
        if has_slug && row.is_null("deleted_at") {
            stacks.insert(stack.map(str::to_owned));
        }
    })?;

    let mut usage = Usage::default();
    for stack in &stacks {
        for parts in &parts_of_slugs {
            usage.add_stack("slugrunner", stack.as_deref(), parts.clone());
        }
    }
    Ok(usage)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_backups_of_released_clusters_need_the_images_that_they_ran_on() {
        for (release, expected) in [("c1e8124", ["postgres", "slugrunner-24"]), ("e66fa25", ["postgres", "slugrunner"])]
        {
            let samples = flynn_test_support::checkout::path("test/released").join(release);
            let backup = BackupFile::open(&samples.join("cluster-backup.tar"), None).unwrap();

            let images = needed_images(&backup).map_err(|err| crate::error::error_chain(&err)).unwrap();
            assert_eq!(Vec::from_iter(images.images()), expected.map(|name| (name, None)), "{release}");
        }
    }
}
