//! Brings the optional images that a backup needs to the hosts, before the restore changes anything.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read};
use std::time::Duration;

use flate2::read::MultiGzDecoder;
use flynn_backup::BackupFile;
use flynn_backup::runner::STACK;
use flynn_types::engine::{IMAGE_OVERRIDE, PLATFORM_SERVER, TenantId};
use flynn_types::image::Artifact;
use flynn_types::parts::{self, PARTS, Parts};
use serde_json::Value;
use tokio::time::Instant;

use crate::cluster::{InitialHosts, POLL_INTERVAL};
use crate::error::{Result, ResultExt as _, failure};
use crate::report::Report;
use crate::step::Step;

const REPORT_INTERVAL: Duration = Duration::from_secs(5);
const NEWEST_STACK: &str = "debian-13";

/// Images by name, each with its parts. `None` stands for all parts.
type Images = BTreeMap<String, Option<Parts>>;

pub(crate) async fn download(
    backup: &BackupFile,
    steps: &[Step],
    hosts: &InitialHosts,
    report: &mut Report,
) -> Result<()> {
    for (name, chosen) in needed_images(backup)? {
        let step = steps.iter().find(|step| step.id == format!("{name}-image"));
        let Some(image) = step.and_then(|step| step.fields.get("artifact")) else { continue };
        let image: Artifact =
            serde_json::from_value(image.clone()).with_context(|| format!("read the image {name}"))?;
        let layers: Vec<_> = parts::mountspecs(&image, chosen.as_ref()).into_iter().map(|layer| layer.id).collect();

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

fn needed_images(backup: &BackupFile) -> Result<Images> {
    let reading = || "read the backup".to_owned();
    let mut images = needed_stacks(backup.platform_dump().with_context(reading)?).with_context(reading)?;

    let platform = backup.env_of(PLATFORM_SERVER).and_then(|env| env.get(IMAGE_OVERRIDE));
    images.insert(platform.map_or(PLATFORM_SERVER, String::as_str).to_owned(), None);

    let databases = backup.contents.iter().flat_map(|contents| &contents.databases);
    let tenants = databases.filter_map(|saved| TenantId::parse(&saved.external_id));
    images.extend(tenants.map(|tenant| (tenant.instance.engine.image.to_owned(), None)));
    Ok(images)
}

/// Reads the controller's tables in a compressed SQL dump. An app's older releases count too, because of rollbacks.
fn needed_stacks(dump: impl Read) -> io::Result<Images> {
    let mut dump = Dump(BufReader::new(MultiGzDecoder::new(dump)).split(b'\n'));

    // A dump has its tables in alphabetical order.
    let mut chosen = Some(Parts::new());
    dump.for_each_row("artifacts", "layer_url_template", |row| {
        if row.json("meta").get("slugbuilder.process_types").is_some() {
            let own = row.json("manifest")["meta"][PARTS].as_str().map(parts::parse);
            chosen = chosen.take().zip(own).map(|(chosen, own)| &chosen | &own);
        }
    })?;

    let mut images = Images::new();
    dump.for_each_row("releases", "processes", |row| {
        let meta = row.json("meta");
        match meta[STACK].as_str() {
            Some(NEWEST_STACK) => drop(images.insert("slugrunner".to_owned(), chosen.clone())),
            Some("container") => {}
            // The oldest slugs do not record their stack.
            None if meta["git"] != "true" => {}
            _ => drop(images.insert("slugrunner-24".to_owned(), None)),
        }
    })?;
    Ok(images)
}

/// The remaining lines of an SQL dump.
struct Dump<R>(io::Split<R>);

/// The fields of a row by column.
struct Row<'a>(BTreeMap<&'a str, &'a str>);

impl<R: BufRead> Dump<R> {
    /// Visits the rows that are not deleted in the next table of this name. Apps may have such tables too, but without `column`.
    fn for_each_row(&mut self, table: &str, column: &str, mut visit: impl FnMut(&Row<'_>)) -> io::Result<()> {
        let prefixes = [format!("COPY public.{table} ("), format!("COPY {table} (")];
        let mut columns = Vec::<String>::new();
        while !columns.iter().any(|name| name == column) {
            let Some(line) = self.0.next().transpose()? else { return Ok(()) };
            let header = prefixes.iter().find_map(|prefix| line.strip_prefix(prefix.as_bytes())).unwrap_or_default();
            columns = String::from_utf8_lossy(header).split([',', ')']).map(|name| name.trim().to_owned()).collect();
        }

        while let Some(line) = self.0.next().transpose()?.filter(|line| line != br"\.") {
            let line = String::from_utf8_lossy(&line);
            let row = Row(columns.iter().map(String::as_str).zip(line.split('\t')).collect());
            if row.0.get("deleted_at") == Some(&r"\N") {
                visit(&row);
            }
        }
        Ok(())
    }
}

impl Row<'_> {
    fn json(&self, column: &str) -> Value {
        // A dump doubles each backslash, and JSON has no other character that it would escape.
        let text = self.0.get(column).unwrap_or(&"").replace(r"\\", r"\");
        serde_json::from_str(&text).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn the_backups_of_released_clusters_need_the_images_that_they_ran_on() {
        for (release, expected) in [
            ("c1e8124", r#"{"postgres": None, "slugrunner-24": None}"#),
            ("e66fa25", r#"{"postgres": None, "slugrunner": None}"#),
        ] {
            let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../test/released").join(release);
            let backup = BackupFile::open(&samples.join("cluster-backup.tar"), None).unwrap();

            let images = needed_images(&backup).map_err(|err| crate::error::error_chain(&err)).unwrap();
            assert_eq!(format!("{images:?}"), expected, "{release}");
        }
    }
}
