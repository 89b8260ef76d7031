//! Backups and restores of 2 GB beside PostgreSQL's own tools, and the cost of archiving the log.

use std::time::Instant;

use anyhow::{Context as _, ensure};
use flynn_harness::ClusterOptions;
use flynn_scenarios::{CHANGE_TIMEOUT, Node, Platform, User, forward_port};
use flynn_test_buckets::{Bucket, CloudProvider};
use flynn_types::host::JobStatus;
use http::Method;
use serde_json::json;

use crate::table::{Series, Table};

const INSTANCE: &str = "flynn-postgres-17";
/// A round takes minutes.
const MAX_ROUNDS: usize = 3;
/// These rows take 200 MB.
const ROWS: usize = 380_000;
const BACK_UP: &str = "flynn cluster backup -q --file cluster.tar";
const PEAK_MEMORY: &str = "awk '/VmHWM/ { print $2 / 1024 }' /proc/$(pgrep -f '^/bin/flynn-system controller')/status";
/// Prints the seconds of both programs.
const BY_HAND: &str =
    "TIMEFORMAT=%R; exec 2>&1; time pg_dump --format=custom --compress=1 --table=orders --file=/data/dump
    psql -qc 'DROP TABLE orders'; time pg_restore --dbname=$PGDATABASE /data/dump";
/// Prints the largest distance from the end of the archive to the present.
const LAG: &str = r#"for second in $(seq 35); do
    echo $(($(date +%s) - $(date +%s -d "$(flynn pg info | awk '/Restorable/ { print $4 }')"))); sleep 1; done | sort -n | tail -1"#;

struct Shop<'a> {
    platform: &'a Platform,
    user: User<'a>,
}

impl Shop<'_> {
    fn run(&self, line: &str) -> anyhow::Result<String> {
        let output = self.user.shell(&self.platform.cluster.dir(), line)?.env("FLYNN_APP", "shop").output()?;
        let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        ensure!(output.status.success(), "{line}: {text}");
        Ok(text)
    }

    fn seconds_of(&self, line: &str) -> anyhow::Result<f64> {
        let started_at = Instant::now();
        self.run(line).map(|_| started_at.elapsed().as_secs_f64())
    }

    /// Runs a script beside the server, with the app's login and a volume, and returns the numbers that it prints.
    fn run_tools(&self, script: &str) -> anyhow::Result<Vec<f64>> {
        let release = self.platform.call(Method::GET, &format!("/apps/{INSTANCE}/release"), ().into())?;
        let mut env = self.platform.call(Method::GET, "/apps/shop/release", ().into())?["env"].take();
        env["PGSSLMODE"] = "disable".into();
        let request = json!({ "release": release["id"], "args": ["bash", "-ec", script], "env": env, "data": true });
        let job = self.platform.call(Method::POST, &format!("/apps/{INSTANCE}/jobs"), request)?;

        let (node, id) = (Node::of(self.platform.cluster.host(0)), job["id"].as_str().context("start a job")?);
        node.wait_for_status(id, JobStatus::Done, CHANGE_TIMEOUT * 3)?;
        let output = self.run(&format!("flynn-host log {id}"))?;
        output.lines().map(|line| line.parse().with_context(|| output.clone())).collect()
    }

    fn add_orders(&self, first: usize, last: usize) -> anyhow::Result<()> {
        let row = "n, md5(n::text), repeat('item ' || n % 1000 || ', ', 45)";
        self.run(&format!("flynn pg psql -- -c \"INSERT INTO orders SELECT {row} FROM generate_series({first}, {last}) n\" -c 'VACUUM orders'")).map(drop)
    }
}

pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let options = ClusterOptions { disk_bytes: Some(12 << 30), ..ClusterOptions::default() };
    let platform = Platform::hosts_with_engines(options, &["postgres-17"])?;
    platform.bootstrap()?;
    let shop = Shop { platform: &platform, user: User::at(&platform)? };
    shop.run("flynn create -r '' shop; flynn resource add postgres; flynn backup configure --schedule off")?;

    compare_with_tools(&shop, rounds.min(MAX_ROUNDS), table)?;
    measure_archiving(&shop, rounds.min(MAX_ROUNDS), table)?;
    platform.cluster.down()
}

fn compare_with_tools(shop: &Shop<'_>, rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    const RESTORE: &str = "flynn cluster restore -q -y --file cluster.tar";
    shop.run("flynn pg psql -- -c 'CREATE TABLE orders (id int PRIMARY KEY, code text, items text)'")?;
    shop.add_orders(1, ROWS)?;
    shop.run(&format!("{BACK_UP}; {RESTORE}"))?;
    let small = shop.run(PEAK_MEMORY)?.parse::<f64>()?;
    shop.add_orders(ROWS + 1, 10 * ROWS)?;

    let [mut backups, mut restores, mut dumps, mut loads] = <[Series; 4]>::default();
    for _ in 0..rounds {
        backups.push(shop.seconds_of(BACK_UP)?);
        let by_hand = shop.run_tools(BY_HAND)?;
        dumps.push(by_hand[0]);
        loads.push(by_hand[1]);
        restores.push(shop.seconds_of(RESTORE)?);
        shop.run("flynn pg psql -- -c 'VACUUM orders'")?;
    }
    table.compare("backup of a cluster with a database of 2 GB, s", &backups, "pg_dump", &dumps, 1.2);
    table.compare("its restore, s", &restores, "pg_restore", &loads, 1.2);
    let large = shop.run(PEAK_MEMORY)?.parse::<f64>()?;
    table.note(
        "the controller's peak memory with 2 GB, MB",
        &format!("{large:.0}"),
        &format!("with 200 MB {small:.0}"),
    );
    shop.run("rm cluster.tar; flynn pg psql -- -c 'DROP TABLE orders'").map(drop)
}

fn measure_archiving(shop: &Shop<'_>, rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let bucket = Bucket::create(CloudProvider::S3, "bench");
    let address = forward_port(&shop.platform.cluster.host(0), 0, bucket.port());
    let start = format!(
        "export AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret S3_ENDPOINT=http://{address}
        flynn backup configure --destination s3://{} --key-file key.txt
        until flynn pg info | grep Restorable; do sleep 1; done",
        bucket.name
    );
    // As long as the time between two pieces of the log.
    let rate = || shop.run_tools("pgbench -i -s 4 2>/dev/null; pgbench -n -c 4 -T 30 | awk '/^tps/ { print $3 }'");

    let [mut with, mut without] = <[Series; 2]>::default();
    for _ in 0..rounds {
        shop.run("flynn backup configure --destination none")?;
        without.push(rate()?[0]);
        shop.run(&start)?;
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
