//! Each engine's usual benchmark, against an instance and against the same three servers set up by hand.

use anyhow::{Context as _, bail};
use flynn_harness::{Host, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Node, Platform, block_on};
use flynn_types::controller::Resource;
use flynn_types::discoverd::Instance;
use flynn_types::engine::{Engine, TenantId};
use flynn_types::host::{ActiveJob, ContainerConfig, VolumeBinding, metadata};
use flynn_types::id::{HostId, JobId};

use crate::table::{Series, Table};

const SYSBENCH: &str = "sysbench oltp_read_write --mysql-host=$1 --mysql-user=$2 --mysql-password=$3 --mysql-db=$4";
const PGBENCH: &str = "PGSSLMODE=disable PGPASSWORD=$3 PGDATABASE=$4 pgbench -h $1 -U $2";
/// Shorter runs cannot resolve a difference of a few percent.
const RUN_SECONDS: u32 = 30;
const MAX_ROUNDS: usize = 5;

/// A primary. Its client runs on the same host.
struct Target<'a> {
    host: Host<'a>,
    /// The address, the user, the password and the database.
    login: [String; 4],
}

impl Target<'_> {
    fn run(&self, line: &str) -> anyhow::Result<String> {
        self.host.output(["sh", "-ec", line, "sh"].into_iter().chain(self.login.iter().map(String::as_str)))
    }
}

/// Returns the tool's name, the line that prepares its data, and the line that prints its rate.
fn tool(provider: &str) -> (&'static str, String, String) {
    match provider {
        "postgres" => (
            "pgbench",
            format!("{PGBENCH} -i -s 4"),
            format!("{PGBENCH} -c 4 -T {RUN_SECONDS} | awk '/^tps/ {{print $3}}'"),
        ),
        "mysql" => (
            "sysbench",
            format!("{SYSBENCH} prepare"),
            format!(
                "{SYSBENCH} --threads=4 --time={RUN_SECONDS} run | awk '/transactions:/ {{print $2 / {RUN_SECONDS}}}'"
            ),
        ),
        _ => (
            "redis-benchmark",
            ":".to_owned(),
            "redis-benchmark -h $1 -a $3 -t set -n 600000 --csv | awk -F'\"' '/SET/ {print $4}'".to_owned(),
        ),
    }
}

pub(super) fn compare(
    platform: &Platform,
    resource: &Resource,
    rounds: usize,
    table: &mut Table,
) -> anyhow::Result<()> {
    let TenantId { instance, user, database } = TenantId::parse(&resource.external_id).context("find the instance")?;
    let (name, engine) = (instance.to_string(), instance.engine);
    wait_until(CHANGE_TIMEOUT, &name, || platform.check_instance(&name))?;
    let state = platform.instance(&name).map_err(anyhow::Error::msg)?;
    let chain: Vec<_> = state.primary.iter().chain(&state.sync).chain(&state.asyncs).collect();
    let [primary, sync, last] = chain[..] else { bail!("{name} does not have three peers") };
    let login = [
        primary.host_port().unwrap_or_default().0.to_owned(),
        user,
        resource.env[engine.password_variable].clone(),
        database,
    ];
    let ours = Target { host: platform.cluster.host(platform.host_of(primary)), login };

    let buffers = match engine.provider {
        "postgres" => ours.run("PGPASSWORD=$3 psql -h $1 -U $2 -d $4 -Atc 'SHOW shared_buffers'")?,
        _ => String::new(),
    };
    let (first_job, theirs) = start_by_hand(platform, engine, primary, "1", "", buffers.trim())?;
    let (second_job, standby) = start_by_hand(platform, engine, sync, "2", &theirs.login[0], buffers.trim())?;
    let (third_job, _) = start_by_hand(platform, engine, last, "3", &standby.login[0], buffers.trim())?;

    let (tool, prepare, measure) = tool(engine.provider);
    ours.run(&prepare)?;
    theirs.run(&prepare)?;
    let mut sides = [(&ours, Series::default()), (&theirs, Series::default())];
    for round in 0..rounds.min(MAX_ROUNDS) {
        for side in [round % 2, 1 - round % 2] {
            let (target, rates) = &mut sides[side];
            rates.push(target.run(&measure)?.trim().parse()?);
        }
    }

    let [(_, our_rates), (_, their_rates)] = sides;
    table.compare_rate(
        &format!("{}: {tool}, per second", engine.provider),
        &our_rates,
        "by hand",
        &their_rates,
        Some(0.97),
    );

    for job in [third_job, second_job, first_job] {
        Node::of(platform.cluster.host_named(&job.host_id)?).stop(&job.job.id)?;
    }
    Ok(())
}

/// Starts a server on the host of `peer`. A standby on its primary's host would be spared the encrypted network.
fn start_by_hand<'a>(
    platform: &'a Platform,
    engine: &Engine,
    peer: &Instance,
    place: &str,
    upstream: &str,
    buffers: &str,
) -> anyhow::Result<(ActiveJob, Target<'a>)> {
    let host = platform.cluster.host(platform.host_of(peer));
    let node = Node::of(host);
    let volume = block_on(node.api().create_volume("default", None))?.id;

    // A one-off job with the peer's image and limits.
    let mut job = node.job(&peer.meta["FLYNN_JOB_ID"])?.job;
    job.id = JobId::new(&host.id().parse::<HostId>()?, uuid::Uuid::new_v4()).to_string();
    job.metadata.retain(|name, _| name != metadata::TYPE && name != metadata::FORMATION);
    job.resurrect = false;
    job.config = ContainerConfig {
        args: ["bash", "-c", include_str!("by_hand.sh"), "bash", engine.provider, place, upstream, buffers]
            .map(str::to_owned)
            .into(),
        env: job.config.env.into_iter().filter(|(name, _)| name == "PATH").collect(),
        volumes: vec![VolumeBinding { target: "/data".to_owned(), volume, writeable: true, delete_on_stop: true }],
        ..ContainerConfig::default()
    };
    let running = node.run(&job)?;

    let target = Target { host, login: [&running.internal_ip, "bench", "bench", "bench"].map(str::to_owned) };
    let probe = if engine.provider == "postgres" {
        "pg_isready -h $1".to_owned()
    } else {
        format!("bash -c \": </dev/tcp/$1/{}\"", engine.port)
    };
    let listening = wait_until(CHANGE_TIMEOUT / 3, "the server listens", || target.run(&probe));
    listening.with_context(|| format!("{:?}", node.output(&job.id)))?;
    Ok((running, target))
}
