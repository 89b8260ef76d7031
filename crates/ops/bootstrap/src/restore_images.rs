//! Brings the optional images that a backup needs to the hosts, before the restore changes anything.

use std::collections::BTreeSet;
use std::io::{self, BufRead as _, BufReader, Read};
use std::time::Duration;

use flate2::read::MultiGzDecoder;
use flynn_backup::BackupFile;
use flynn_backup::runner::STACK;
use flynn_types::engine::{IMAGE_OVERRIDE, PLATFORM_SERVER, TenantId};
use flynn_types::image::Artifact;
use serde_json::Value;
use tokio::time::Instant;

use crate::cluster::{InitialHosts, POLL_INTERVAL};
use crate::error::{Result, ResultExt as _, failure};
use crate::report::Report;
use crate::step::Step;

const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// The values of a release's stack that need no image of the old stack.
const CURRENT_STACKS: [&str; 2] = ["debian-13", "container"];

pub(crate) async fn download(
    backup: &BackupFile,
    steps: &[Step],
    hosts: &InitialHosts,
    report: &mut Report,
) -> Result<()> {
    for name in needed_images(backup)? {
        let step = steps.iter().find(|step| step.id == format!("{name}-image"));
        let Some(image) = step.and_then(|step| step.fields.get("artifact")) else { continue };
        let image: Artifact =
            serde_json::from_value(image.clone()).with_context(|| format!("read the image {name}"))?;
        let layers: Vec<_> = image.mountspecs().into_iter().map(|layer| layer.id).collect();

        let failed =
            |reason| failure(format!("nothing was restored, because the backup needs the image {name}: {reason}"));
        let mut reported_at = None::<Instant>;
        loop {
            let clients = hosts.hosts.iter().map(|host| &host.client);
            let download = flynn_host_client::download_on_all(clients, &layers).await.map_err(failed)?;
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

fn needed_images(backup: &BackupFile) -> Result<BTreeSet<String>> {
    let platform = backup.env_of(PLATFORM_SERVER).and_then(|env| env.get(IMAGE_OVERRIDE));
    let mut names = BTreeSet::from([platform.map_or(PLATFORM_SERVER, String::as_str).to_owned()]);

    let databases = backup.contents.iter().flat_map(|contents| &contents.databases);
    let tenants = databases.filter_map(|saved| TenantId::parse(&saved.external_id));
    names.extend(tenants.map(|tenant| tenant.instance.engine.image.to_owned()));

    let reading = || "read the backup".to_owned();
    if uses_old_stack(backup.platform_dump().with_context(reading)?).with_context(reading)? {
        names.insert("slugrunner-24".to_owned());
    }
    Ok(names)
}

/// Reads the controller's table of releases in a compressed SQL dump. Older releases count too, because of rollbacks.
fn uses_old_stack(dump: impl Read) -> io::Result<bool> {
    let mut lines = BufReader::new(MultiGzDecoder::new(dump)).split(b'\n');
    let mut columns = Vec::new();
    while !["release_id", "meta", "processes"].iter().all(|name| columns.iter().any(|column| column == name)) {
        let Some(line) = lines.next().transpose()? else { return Ok(false) };
        let header = line.strip_prefix(b"COPY public.releases (").or_else(|| line.strip_prefix(b"COPY releases ("));
        columns = String::from_utf8_lossy(header.unwrap_or_default())
            .split([',', ')'])
            .map(|name| name.trim().to_owned())
            .collect();
    }

    for line in lines {
        let line = String::from_utf8_lossy(&line?).into_owned();
        if line == r"\." {
            break;
        }

        let field =
            |name| columns.iter().zip(line.split('\t')).find(|(column, _)| *column == name).map(|(_, text)| text);
        // A dump doubles each backslash, and JSON has no other character that it would escape.
        let meta: Value =
            serde_json::from_str(&field("meta").unwrap_or_default().replace(r"\\", r"\")).unwrap_or_default();
        let is_old = meta[STACK].as_str().map_or(meta["git"] == "true", |stack| !CURRENT_STACKS.contains(&stack));
        if is_old && field("deleted_at") == Some(r"\N") {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn the_backups_of_released_clusters_need_the_images_that_they_ran_on() {
        for (release, expected) in [("c1e8124", "postgres slugrunner-24"), ("e66fa25", "postgres")] {
            let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../test/released").join(release);
            let backup = BackupFile::open(&samples.join("cluster-backup.tar"), None).unwrap();

            let names = needed_images(&backup).map_err(|err| crate::error::error_chain(&err)).unwrap();
            assert_eq!(Vec::from_iter(names).join(" "), expected, "{release}");
        }
    }
}
