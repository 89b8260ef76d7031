//! Restores a small database before and after other apps have filled the same server and the same backup.

use crate::cost::Costs;
use crate::shop::{self, Destination, Shop};
use crate::table::Table;

const SMALL_MB: u64 = 20;
const OTHER_APPS: u64 = 5;
/// Four of these rows fill a page of 8 KB.
const WIDE_ROW: &str = "repeat(md5(n::text), 60)";
const WIDE_ROWS_PER_MB: u64 = 512;

#[derive(Default)]
struct Results {
    restores: Costs,
    /// These show whether the machine itself has become slower.
    by_hand: Costs,
}

pub(crate) fn measure(others_mb: u64, rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    // The databases, the room that their proofs ask for, and the platform.
    let platform = shop::cluster(2 * others_mb + 8192)?;
    let shop = Shop::create(&platform)?;
    shop.grow_to(SMALL_MB)?;
    shop.run_tools("pg_dump -Fc --table=orders --file=/data/dump")?;
    let destination = Destination::create(&platform, "small");

    shop.set_destination(&destination)?;
    let alone = back_up_and_restore(&shop, rounds)?;
    shop.set_destination(&destination)?;
    for number in 0..OTHER_APPS {
        add_other_app(&shop, &format!("other-{number}"), others_mb / OTHER_APPS)?;
    }
    let crowded = back_up_and_restore(&shop, rounds)?;

    let what = format!("restoring a database of {SMALL_MB} MB while other apps have {others_mb} MB, s");
    table.compare(&what, &crowded.restores.time, "alone", &alone.restores.time, 1.2);
    let (ours, theirs) = (&crowded.restores.processor, &alone.restores.processor);
    table.compare_for_information("its processor time, s", ours, "alone", theirs);
    table.compare_for_information(
        "pg_restore at the same times, s",
        &crowded.by_hand.time,
        "alone",
        &alone.by_hand.time,
    );
    platform.cluster.down()
}

/// The table is unlogged, which saves the time and the room of its log. A backup still holds all its rows.
fn add_other_app(shop: &Shop<'_>, name: &str, size_mb: u64) -> anyhow::Result<()> {
    let rows = size_mb * WIDE_ROWS_PER_MB;
    let fill = format!("CREATE UNLOGGED TABLE pages AS SELECT {WIDE_ROW} FROM generate_series(1, {rows}) n");

    shop.run(&format!("flynn create -r '' {name}; flynn -a {name} resource add postgres"))?;
    shop.run(&format!("flynn -a {name} pg psql -- -c '{fill}' -c 'VACUUM ANALYZE pages' </dev/null")).map(drop)
}

fn back_up_and_restore(shop: &Shop<'_>, rounds: usize) -> anyhow::Result<Results> {
    shop.run("flynn backup run")?;
    // The archiving of the log would slow down some rounds and not others.
    shop.remove_destination()?;

    // The first restore is not counted, because the cluster removes the proof's scratch server meanwhile.
    shop.restore_copy(&mut Costs::default())?;

    let mut results = Results::default();
    for _ in 0..rounds {
        shop.restore_copy(&mut results.restores)?;
        shop.restore_by_hand(&mut results.by_hand)?;
    }
    Ok(results)
}
