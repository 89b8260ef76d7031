//! The app `shop` with a PostgreSQL database, and a bucket, for the benchmarks of backups.

use anyhow::{Context as _, ensure};
use flynn_harness::ClusterOptions;
use flynn_scenarios::{CHANGE_TIMEOUT, Node, Platform, User, forward_port};
use flynn_test_buckets::{Bucket, CloudProvider};
use flynn_types::host::JobStatus;
use http::Method;
use serde_json::json;

use crate::cost::Costs;

/// Enough to move gigabytes on a busy machine.
pub(crate) const COMMAND_TIMEOUT: &str = "30m";
const INSTANCE: &str = "flynn-postgres-17";
/// The rows of [`Shop::grow_to`] take a megabyte with their index.
const ROWS_PER_MB: u64 = 1900;
const COUNT_DATABASES: &str = "SELECT count(*) FROM pg_database";

/// A bucket that the cluster's host reaches.
pub(crate) struct Destination {
    /// A shell command that exports the credentials and the endpoint.
    pub(crate) credentials: String,
    pub(crate) endpoint: String,
    pub(crate) bucket: String,
}

pub(crate) struct Shop<'a> {
    pub(crate) platform: &'a Platform,
    user: User<'a>,
    /// The id of an idle job beside the server, which has PostgreSQL's tools, the app's login and a volume.
    tools_job: String,
}

/// Starts a cluster of one host with PostgreSQL.
pub(crate) fn cluster(disk_mb: u64) -> anyhow::Result<Platform> {
    let options = ClusterOptions { disk_bytes: Some(disk_mb << 20), ..ClusterOptions::default() };
    let platform = Platform::hosts_with_engines(options, &["postgres-17"])?;
    platform.bootstrap()?;
    Ok(platform)
}

/// Writes the host's cached data, so that the next measurement does not pay for it, and returns freed room to the machine.
pub(crate) fn flush_disk(platform: &Platform) -> anyhow::Result<()> {
    let host = platform.cluster.host(0);
    let state = host.dir().join("state").display().to_string();

    // Not every machine can punch holes into the disk's file.
    host.output(["sh", "-ec", &format!("sync -f {state}; fstrim {state} || true")]).map(drop)
}

impl Destination {
    pub(crate) fn create(platform: &Platform, name: &str) -> Self {
        let bucket = Bucket::create(CloudProvider::S3, name);
        let endpoint = format!("http://{}", forward_port(&platform.cluster.host(0), 0, bucket.port()));
        let credentials = format!("export AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret S3_ENDPOINT={endpoint}");
        Self { credentials, endpoint, bucket: bucket.name }
    }
}

impl<'a> Shop<'a> {
    /// The database has the empty table `orders`, and the cluster makes no backups by itself.
    pub(crate) fn create(platform: &'a Platform) -> anyhow::Result<Self> {
        let mut shop = Self { platform, user: User::at(platform)?, tools_job: String::new() };
        shop.run("flynn create -r '' shop; flynn resource add postgres; flynn backup configure --schedule off")?;

        shop.tools_job = start_tools_job(platform)?;
        shop.sql("CREATE TABLE orders (id int PRIMARY KEY, code text, items text)")?;
        Ok(shop)
    }

    pub(crate) fn run(&self, line: &str) -> anyhow::Result<String> {
        let mut shell = self.user.shell_with_timeout(&self.platform.cluster.dir(), line, COMMAND_TIMEOUT)?;
        let output = shell.env("FLYNN_APP", "shop").output()?;

        let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        ensure!(output.status.success(), "{line}: {text}");
        Ok(text)
    }

    /// Runs a script beside the server, with the app's login. Files in `/data` stay for the next script.
    pub(crate) fn run_tools(&self, script: &str) -> anyhow::Result<String> {
        let quoted = script.replace('\'', r"'\''");
        self.run(&format!("flynn -a {INSTANCE} exec {} -- bash -ec '{quoted}' </dev/null", self.tools_job))
    }

    /// The statement must have no double quotes.
    pub(crate) fn sql(&self, statement: &str) -> anyhow::Result<String> {
        self.run_tools(&format!("psql -qAtc \"{statement}\""))
    }

    /// Adds orders until they take about this much. Their dump takes a tenth of that.
    pub(crate) fn grow_to(&self, size_mb: u64) -> anyhow::Result<()> {
        let row = "n, encode(sha256(n::text::bytea), 'hex'), repeat('item ' || n % 1000 || ', ', 42)";
        let numbers = format!("(SELECT coalesce(max(id), 0) + 1 FROM orders), {}", size_mb * ROWS_PER_MB);
        self.sql(&format!("INSERT INTO orders SELECT {row} FROM generate_series({numbers}) n"))?;
        self.settle()
    }

    /// Does the work that the server and the kernel would otherwise do during the next measurement.
    pub(crate) fn settle(&self) -> anyhow::Result<()> {
        self.sql("VACUUM ANALYZE orders")?;
        flush_disk(self.platform)
    }

    /// Returns once the server's log is being archived.
    pub(crate) fn set_destination(&self, destination: &Destination) -> anyhow::Result<()> {
        let Destination { credentials, bucket, .. } = destination;
        self.run(&format!("{credentials}; flynn backup configure --destination s3://{bucket} --key-file key.txt"))?;
        self.run("until flynn pg info | grep Restorable; do sleep 1; done").map(drop)
    }

    /// Ends the archiving of the log. The copies stay in the bucket, and still restore.
    pub(crate) fn remove_destination(&self) -> anyhow::Result<()> {
        self.run("flynn backup configure --destination none").map(drop)
    }

    /// Restores the newest copy beside the database and adds the costs of that. Then checks the result, and removes it.
    pub(crate) fn restore_copy(&self, costs: &mut Costs) -> anyhow::Result<()> {
        const LAST_ORDER: &str = "SELECT max(id) FROM orders";
        let databases = self.sql(COUNT_DATABASES)?;
        costs.add(self.platform, || self.run("flynn resource restore postgres --as COPY"))?;

        let restored = self.run(&format!("flynn pg psql --resource COPY -- -qAtc '{LAST_ORDER}' </dev/null"))?;
        ensure!(restored == self.sql(LAST_ORDER)?, "the last order of the restored database is {restored}");

        // The cluster drops the database in the background.
        self.run("flynn resource remove -y --purge postgres COPY")?;
        flynn_harness::wait_until(CHANGE_TIMEOUT, "the restored database is gone", || {
            let count = self.sql(COUNT_DATABASES).map_err(|err| err.to_string())?;
            if count == databases { Ok(()) } else { Err(format!("{count} databases")) }
        })?;
        flush_disk(self.platform)
    }

    /// A restore of the whole app gives it a new database. Points the tools at that database, and removes the previous one.
    pub(crate) fn use_restored_database(&mut self) -> anyhow::Result<()> {
        Node::of(self.platform.cluster.host(0)).stop(&self.tools_job)?;
        self.tools_job = start_tools_job(self.platform)?;

        self.run(
            "flynn resource remove -y --purge postgres $(flynn resource -w | grep -oE 'OLD_[0-9A-F]{8}' | sort -u)",
        )?;
        self.settle()
    }

    /// Replaces the orders with those of the file `/data/dump`, and adds the costs of `pg_restore`.
    pub(crate) fn restore_by_hand(&self, costs: &mut Costs) -> anyhow::Result<()> {
        self.sql("DROP TABLE orders")?;
        flush_disk(self.platform)?;
        costs.add(self.platform, || self.run_tools("pg_restore --dbname=$PGDATABASE /data/dump"))?;
        self.settle()
    }

    /// Returns the most memory that a process of this component of `flynn-system` has had since its start.
    pub(crate) fn peak_memory_mb(&self, component: &str) -> anyhow::Result<f64> {
        let files = format!("$(pgrep -f '^/bin/flynn-system {component}' | sed 's|.*|/proc/&/status|')");
        let peak = self.run(&format!("awk '/VmHWM/ {{ print $2 / 1024 }}' {files} </dev/null | sort -n | tail -1"))?;
        peak.parse().with_context(|| format!("read the memory of {component}: {peak}"))
    }
}

fn start_tools_job(platform: &Platform) -> anyhow::Result<String> {
    let release = platform.call(Method::GET, &format!("/apps/{INSTANCE}/release"), ().into())?;
    let mut env = platform.call(Method::GET, "/apps/shop/release", ().into())?["env"].take();
    env["PGSSLMODE"] = "disable".into();

    let request = json!({ "release": release["id"], "args": ["sleep", "infinity"], "env": env, "data": true });
    let job = platform.call(Method::POST, &format!("/apps/{INSTANCE}/jobs"), request)?;
    let id = job["id"].as_str().context("start a job")?;
    Node::of(platform.cluster.host(0)).wait_for_status(id, JobStatus::Running, CHANGE_TIMEOUT)?;
    Ok(id.to_owned())
}
