//! Saves one database in a bucket and restores it from there, beside `pg_dump` and `pg_restore` with a local file.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use http::Method;
use serde_json::Value;

use crate::cost::Costs;
use crate::shop::{self, Destination, Shop};
use crate::table::{Series, Table};

/// A round takes minutes.
const MAX_ROUNDS: usize = 3;
const MAX_RATIO: f64 = 1.2;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The components of `flynn-system` that the data passes through, with their names in the table.
const COMPONENTS: [(&str, &str); 2] = [("controller", "the controller"), ("postgres", "the server's agent")];

const DUMP: &str = "pg_dump -Fc --table=orders --file=/data/dump";
/// Filling the table can outrun the archive, which then has a gap and a second range of times.
const WAIT_FOR_ARCHIVE: &str = r#"now=$(date +%s)
    until [ $(date +%s -d "$(flynn pg info | awk '/Restorable/ { print $4 }' | tail -1)") -ge $now ]; do sleep 1; done"#;

/// The results for one size of the database.
#[derive(Default)]
struct Results {
    /// Until the copy is in the bucket.
    saves: Costs,
    /// Until the backup has also proven all its copies.
    backups: Series,
    dumps: Costs,
    /// With the compression that Flynn uses.
    fast_dumps: Costs,
    restores: Costs,
    restores_by_hand: Costs,
    peak_memory_mb: [Series; COMPONENTS.len()],
}

pub(crate) fn measure(size_mb: u64, rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    // The database, the room that its proof asks for, the logs and the platform.
    let platform = shop::cluster(4 * size_mb + 8192)?;
    let shop = Shop::create(&platform)?;
    let destination = Destination::create(&platform, "databases");

    // A peak never falls, so the small size comes first.
    let small = measure_size(&shop, &destination, size_mb / 10, rounds.min(MAX_ROUNDS))?;
    let large = measure_size(&shop, &destination, size_mb, rounds.min(MAX_ROUNDS))?;

    let Results { saves, backups, dumps, fast_dumps, restores, restores_by_hand, peak_memory_mb } = &large;
    let what = format!("saving a database of {size_mb} MB, without its proof, s");
    table.compare(&what, &saves.time, "pg_dump -Fc", &dumps.time, MAX_RATIO);
    table.compare("the same with equal compression, s", &saves.time, "pg_dump -Fc -Z1", &fast_dumps.time, MAX_RATIO);
    table.compare_for_information("its processor time, s", &saves.processor, "pg_dump -Fc -Z1", &fast_dumps.processor);
    table.note("the whole backup with its proofs, s", &backups.spread(), "-");

    table.compare("restoring that database, s", &restores.time, "pg_restore", &restores_by_hand.time, MAX_RATIO);
    let by_hand = &restores_by_hand.processor;
    table.compare_for_information("its processor time, s", &restores.processor, "pg_restore", by_hand);

    let peer = format!("with {} MB", size_mb / 10);
    for (index, (_, name)) in COMPONENTS.iter().enumerate() {
        let what = format!("peak memory of {name}, MB");
        table.compare(&what, &peak_memory_mb[index], &peer, &small.peak_memory_mb[index], MAX_RATIO);
    }

    let database_bytes: u64 = shop.sql("SELECT pg_database_size(current_database())")?.parse()?;
    let copy_bytes = newest_copy(&shop)?["size_bytes"].as_u64().context("the database has no copy")?;
    let sizes = format!("{} and {}", database_bytes >> 20, copy_bytes >> 20);
    table.note("exact sizes of the database and of its copy, MB", &sizes, "-");
    platform.cluster.down()
}

fn measure_size(shop: &Shop<'_>, destination: &Destination, size_mb: u64, rounds: usize) -> anyhow::Result<Results> {
    let mut results = Results::default();

    // The archive begins with a full copy of the server, which is quick before the database has grown.
    shop.set_destination(destination)?;
    shop.grow_to(size_mb)?;
    shop.run(WAIT_FOR_ARCHIVE)?;

    for _ in 0..rounds {
        results.dumps.add(shop.platform, || shop.run_tools(DUMP))?;
        results.fast_dumps.add(shop.platform, || shop.run_tools(&format!("{DUMP}.fast -Z1")))?;
        results.backups.time(|| back_up(shop, &mut results.saves))?;
        shop::flush_disk(shop.platform)?;
    }

    // The archiving of one restore's log would go on during the next restore.
    shop.remove_destination()?;
    for _ in 0..rounds {
        shop.restore_copy(&mut results.restores)?;
        shop.restore_by_hand(&mut results.restores_by_hand)?;
    }

    for (peak, (component, _)) in results.peak_memory_mb.iter_mut().zip(COMPONENTS) {
        peak.push(shop.peak_memory_mb(component)?);
    }
    Ok(results)
}

/// Makes a whole backup, and adds its costs up to the moment at which the database's copy is stored.
fn back_up(shop: &Shop<'_>, saves: &mut Costs) -> anyhow::Result<()> {
    let previous = newest_copy(shop)?["backup"].take();

    std::thread::scope(|scope| {
        let backup = scope.spawn(|| shop.run("flynn backup run"));
        let saved = saves.add(shop.platform, || {
            loop {
                let has_ended = backup.is_finished();
                let copy = newest_copy(shop)?;
                if copy["backup"] != previous && (copy["state"] == "stored" || copy["state"] == "good") {
                    return Ok(());
                }
                ensure!(!has_ended, "the backup has stored no copy: {copy}");
                std::thread::sleep(POLL_INTERVAL);
            }
        });
        backup.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).and(saved)
    })
}

/// Returns `null` if the database has no copy.
fn newest_copy(shop: &Shop<'_>) -> anyhow::Result<Value> {
    let copies = shop.platform.call(Method::GET, "/apps/shop/backup-copies", Value::Null)?;
    Ok(copies[0].clone())
}
