//! Backups and restores of a whole cluster with 2 GB beside PostgreSQL's own tools, and the cost of archiving the log.

use anyhow::Context as _;

use crate::shop::{self, Destination, Shop};
use crate::table::{Series, Table};

/// A round takes minutes.
const MAX_ROUNDS: usize = 3;
/// These rows take 200 MB.
const ROWS: usize = 380_000;
const BACK_UP: &str = "flynn cluster backup -q --file cluster.tar";
/// Prints the seconds of both programs.
const BY_HAND: &str =
    "TIMEFORMAT=%R; exec 2>&1; time pg_dump --format=custom --compress=1 --table=orders --file=/data/dump
    psql -qc 'DROP TABLE orders'; time pg_restore --dbname=$PGDATABASE /data/dump";
/// Prints the largest distance from the end of the archive to the present.
const LAG: &str = r#"for second in $(seq 35); do
    echo $(($(date +%s) - $(date +%s -d "$(flynn pg info | awk '/Restorable/ { print $4 }')"))); sleep 1; done | sort -n | tail -1"#;

/// Runs a script of PostgreSQL's tools, and returns the numbers that it prints.
fn numbers_of(shop: &Shop<'_>, script: &str) -> anyhow::Result<Vec<f64>> {
    let output = shop.run_tools(script)?;
    output.lines().map(|line| line.parse().with_context(|| output.clone())).collect()
}

fn add_orders(shop: &Shop<'_>, first: usize, last: usize) -> anyhow::Result<()> {
    let row = "n, md5(n::text), repeat('item ' || n % 1000 || ', ', 45)";
    shop.sql(&format!("INSERT INTO orders SELECT {row} FROM generate_series({first}, {last}) n"))?;
    shop.sql("VACUUM orders").map(drop)
}

pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let platform = shop::cluster(12 << 10)?;
    let mut shop = Shop::create(&platform)?;

    compare_with_tools(&mut shop, rounds.min(MAX_ROUNDS), table)?;
    measure_archiving(&shop, rounds.min(MAX_ROUNDS), table)?;
    platform.cluster.down()
}

fn compare_with_tools(shop: &mut Shop<'_>, rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    const RESTORE: &str = "flynn cluster restore -q -y --file cluster.tar";
    add_orders(shop, 1, ROWS)?;
    shop.run(&format!("{BACK_UP}; {RESTORE}"))?;
    shop.use_restored_database()?;
    let small = shop.peak_memory_mb("controller")?;
    add_orders(shop, ROWS + 1, 10 * ROWS)?;

    let [mut backups, mut restores, mut dumps, mut loads] = <[Series; 4]>::default();
    for _ in 0..rounds {
        backups.time(|| shop.run(BACK_UP))?;
        let by_hand = numbers_of(shop, BY_HAND)?;
        dumps.push(by_hand[0]);
        loads.push(by_hand[1]);
        restores.time(|| shop.run(RESTORE))?;
        shop.use_restored_database()?;
    }
    table.compare("backup of a cluster with a database of 2 GB, s", &backups, "pg_dump", &dumps, 1.2);
    table.compare("its restore, s", &restores, "pg_restore", &loads, 1.2);
    let large = shop.peak_memory_mb("controller")?;
    table.note(
        "the controller's peak memory with 2 GB, MB",
        &format!("{large:.0}"),
        &format!("with 200 MB {small:.0}"),
    );
    shop.run("rm cluster.tar; flynn pg psql -- -c 'DROP TABLE orders'").map(drop)
}

fn measure_archiving(shop: &Shop<'_>, rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let destination = Destination::create(shop.platform, "bench");
    // As long as the time between two pieces of the log.
    let rate = || numbers_of(shop, "pgbench -i -s 4 2>/dev/null; pgbench -n -c 4 -T 30 | awk '/^tps/ { print $3 }'");

    let [mut with, mut without] = <[Series; 2]>::default();
    for _ in 0..rounds {
        shop.remove_destination()?;
        without.push(rate()?[0]);
        shop.set_destination(&destination)?;
        with.push(rate()?[0]);
    }
    table.compare_rate(
        "pgbench while the log is archived, per second",
        &with,
        "without an archive",
        &without,
        Some(0.95),
    );
    table.bound("the most that a restore to a time loses, s", shop.run(LAG)?.parse()?, 90.0);
    Ok(())
}
