//! Each engine's usual benchmark, against an instance and against the same three servers set up by hand.

use anyhow::Context as _;
use flynn_harness::{Host, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Node, Platform};
use flynn_types::controller::{Job, Resource};
use flynn_types::engine::{InstanceName, TenantId};
use flynn_types::host::JobStatus;
use http::Method;
use serde_json::json;

use crate::table::{Series, Table};

const SYSBENCH: &str = "sysbench oltp_read_write --mysql-host=$1 --mysql-user=$2 --mysql-password=$3 --mysql-db=$4";
const PGBENCH: &str = "PGSSLMODE=disable PGPASSWORD=$3 PGDATABASE=$4 pgbench -h $1 -U $2";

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
        "postgres" => {
            ("pgbench", format!("{PGBENCH} -i -s 4"), format!("{PGBENCH} -c 4 -T 4 | awk '/^tps/ {{print $3}}'"))
        }
        "mysql" => (
            "sysbench",
            format!("{SYSBENCH} prepare"),
            format!("{SYSBENCH} --threads=4 --time=4 run | awk '/transactions:/ {{print $2 / 4}}'"),
        ),
        _ => (
            "redis-benchmark",
            ":".to_owned(),
            "redis-benchmark -h $1 -a $3 -t set -n 200000 --csv | awk -F'\"' '/SET/ {print $4}'".to_owned(),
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
    let primary = platform.instance(&name).ok().and_then(|state| state.primary).context("find the primary")?;
    let login = [
        primary.host_port().unwrap_or_default().0.to_owned(),
        user,
        resource.env[engine.password_variable].clone(),
        database,
    ];
    let ours = Target { host: platform.cluster.host(platform.host_of(&primary)), login };

    let (first_job, theirs) = start_by_hand(platform, instance, "1", "")?;
    let (second_job, standby) = start_by_hand(platform, instance, "2", &theirs.login[0])?;
    let (third_job, _) = start_by_hand(platform, instance, "3", &standby.login[0])?;

    let (tool, prepare, measure) = tool(engine.provider);
    ours.run(&prepare)?;
    theirs.run(&prepare)?;
    let (mut our_rates, mut their_rates) = (Series::default(), Series::default());
    for _ in 0..rounds {
        our_rates.push(ours.run(&measure)?.trim().parse()?);
        their_rates.push(theirs.run(&measure)?.trim().parse()?);
    }
    table.compare_rate(
        &format!("{}: {tool}, per second", engine.provider),
        &our_rates,
        "by hand",
        &their_rates,
        Some(0.95),
    );

    for job in [third_job, second_job, first_job] {
        platform.call(Method::DELETE, &format!("/apps/{name}/jobs/{}", job.id), ().into())?;
    }
    Ok(())
}

fn start_by_hand<'a>(
    platform: &'a Platform,
    instance: InstanceName,
    place: &str,
    upstream: &str,
) -> anyhow::Result<(Job, Target<'a>)> {
    let release = platform.call(Method::GET, &format!("/apps/{instance}/release"), ().into())?;
    let args = ["bash", "-c", include_str!("by_hand.sh"), "bash", instance.engine.provider, place, upstream];
    let request = json!({ "release": release["id"], "args": args, "data": true });
    let job: Job = serde_json::from_value(platform.call(Method::POST, &format!("/apps/{instance}/jobs"), request)?)?;

    let host = platform.cluster.host_named(&job.host_id)?;
    let address = Node::of(host).wait_for_status(&job.id, JobStatus::Running, CHANGE_TIMEOUT)?.internal_ip;
    let target = Target { host, login: [&address, "bench", "bench", "bench"].map(str::to_owned) };
    let probe = if instance.engine.provider == "postgres" {
        "pg_isready -h $1".to_owned()
    } else {
        format!("bash -c \": </dev/tcp/$1/{}\"", instance.engine.port)
    };
    let listening = wait_until(CHANGE_TIMEOUT / 3, "the server listens", || target.run(&probe));
    listening.with_context(|| format!("{:?}", Node::of(host).output(&job.id)))?;
    Ok((job, target))
}
