//! How fast an app wakes, scales and gets a preview, and what sleeping apps cost. The apps are those of `test/cases/pipeline`.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use flynn_harness::ClusterOptions;
use flynn_scenarios::{DatabaseApp, Platform, User};
use flynn_test_support::{checkout, install};
use http::Method;
use serde_json::json;

use crate::shop::COMMAND_TIMEOUT;
use crate::table::{Series, Table};
use crate::{idle, site};

const SLEEPING_APPS: usize = 500;
/// A step in load and a preview take many seconds each.
const MAX_LONG_ROUNDS: usize = 3;
/// These rows take 100 MB with their index.
const CREATE_ORDERS: &str = "CREATE TABLE orders (id int PRIMARY KEY, code text, items text); INSERT INTO orders \
    SELECT n, encode(sha256(n::text::bytea), 'hex'), repeat('item ' || n % 1000 || ', ', 42) FROM generate_series(1, 190000) n";

struct Team<'a> {
    platform: &'a Platform,
    user: User<'a>,
}

pub(crate) fn reactions(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let platform = &Platform::hosts_with_engines(ClusterOptions::with_empty_disk(), DatabaseApp::IMAGES)?;
    platform.bootstrap()?;
    let team = Team { platform, user: User::at(platform)? };
    team.run(&format!("\"$STEPS\" first_promotion '{}'", install::node_postgres().display()))?;

    team.wake(rounds, table)?;
    team.raise_load(rounds.min(MAX_LONG_ROUNDS), table)?;
    team.create_previews(rounds.min(MAX_LONG_ROUNDS), table)
}

impl Team<'_> {
    fn run(&self, line: &str) -> anyhow::Result<String> {
        let mut shell = self.user.shell_with_timeout(&self.platform.cluster.dir(), line, COMMAND_TIMEOUT)?;
        shell.env("ADDRESS", self.platform.cluster.host(0).ip().to_string());
        let output =
            shell.env("STEPS", checkout::path("test/cases/pipeline/steps")).env("FLYNN_APP", "staging").output()?;

        let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        ensure!(output.status.success(), "{line}: {text}");
        Ok(text)
    }

    fn wait_for_jobs(&self, count: usize) -> anyhow::Result<()> {
        self.run(&format!("until [ $(flynn ps -t web | grep -c ' up ') = {count} ]; do sleep 0.2; done")).map(drop)
    }

    fn wake(&self, rounds: usize, table: &mut Table) -> anyhow::Result<()> {
        self.run("flynn sleep after 1s")?;
        let [mut answers, mut starts, mut delays] = <[Series; 3]>::default();
        for _ in 0..rounds {
            self.wait_for_jobs(0)?;
            let text =
                self.run("curl -sSf -w ' %{time_total}' -H 'Host: staging.demo.localhost' http://$ADDRESS/start-time")?;
            let (start, answer) = text.split_once(' ').context("read the times")?;
            let (start_ms, answer_ms) = (start.parse::<f64>()?, answer.parse::<f64>()? * 1000.0);
            answers.push(answer_ms);
            starts.push(start_ms);
            delays.push(answer_ms - start_ms);
        }

        table.compare_for_information("first answer of a sleeping app, ms", &answers, "start of Node.js", &starts);
        table.bound_median("of that, beyond the app's own start, ms", &delays, 150.0);
        self.run("flynn sleep off").map(drop)
    }

    fn raise_load(&self, rounds: usize, table: &mut Table) -> anyhow::Result<()> {
        let load = |visitors: u32, seconds: u32| {
            let requests = visitors * seconds;
            let target = "-H ':authority: staging.demo.localhost' http://$ADDRESS/slow";
            let report = self.run(&format!("h2load --h1 -n {requests} -c {visitors} {target}"))?;
            ensure!(report.contains(&format!(" {requests} 2xx")), "some requests have failed: {report}");
            Ok(())
        };

        let mut seconds = Series::default();
        for _ in 0..rounds {
            self.run("flynn autoscale set web max=10 requests=5")?;
            load(5, 8)?;
            std::thread::scope(|scope| {
                let started_at = Instant::now();
                let visitors = scope.spawn(|| load(50, 15));
                self.wait_for_jobs(10)?;
                seconds.push(started_at.elapsed().as_secs_f64());
                visitors.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            })?;
            self.run("flynn autoscale off web; flynn scale web=1; sleep 10")?;
        }
        table.bound_median("ten jobs after a tenfold step in load, without a failed request, s", &seconds, 10.0);
        Ok(())
    }

    /// The seed is copied before the build, so the figure has everything except the build.
    fn create_previews(&self, rounds: usize, table: &mut Table) -> anyhow::Result<()> {
        let (host, folder) = (self.platform.cluster.host(0), self.platform.cluster.dir());
        let arguments = [host.ip().to_string(), folder.display().to_string(), install::gitea().display().to_string()];
        let program = checkout::path("test/cases/pipeline/gitea");
        let _gitea =
            host.start_program("gitea", &program, &arguments.each_ref().map(String::as_str), &BTreeMap::new())?;
        self.run(&format!("flynn -a shop run node sql.js \"DELETE FROM customers; {CREATE_ORDERS}\" </dev/null"))?;
        self.run("\"$STEPS\" connect_gitea")?;
        self.run("flynn -a shop preview on data=unmasked; flynn -a shop preview seed")?;

        let mut seconds = Series::default();
        for _ in 0..rounds {
            let started_at = Instant::now();
            self.run("flynn -a shop preview create main; \"$STEPS\" page shop-main | grep migrations")?;
            let total = started_at.elapsed().as_secs_f64();
            let log = self.run("flynn -a shop-main deploy log")?;
            seconds
                .push(total - site::build_seconds(&log).with_context(|| format!("no time of the build in:\n{log}"))?);
            self.run("flynn -a shop preview delete main; while flynn -a shop preview | grep ^main; do sleep 1; done")?;
        }
        table.bound_median(
            "a preview with a seed of 100 MB, until its first answer, without its build, s",
            &seconds,
            10.0,
        );
        Ok(())
    }
}

pub(crate) fn sleeping_apps(_rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let platform = Platform::up(ClusterOptions::default())?;
    let before = idle::usage(&platform)?;

    for number in 0..SLEEPING_APPS {
        let name = format!("app{number}");
        let app = platform.create_app(&name)?;
        let release = platform
            .release(&app, "mkdir /tmp/www; echo up >/tmp/www/index.html; exec httpd -f -p 8080 -h /tmp/www")?;
        platform.set_release(&app, &release)?;
        platform.scale(&app, &release, "web", 1)?;
        platform.call(Method::PUT, &format!("/apps/{name}/sleep"), json!({ "after": "1s" }))?;
    }

    let after = idle::usage(&platform)?;
    let mut added = [0.0; 2];
    for (name, [memory, cpu]) in &after {
        let [old_memory, old_cpu] = before.get(name).copied().unwrap_or_default();
        added = [added[0] + memory - old_memory, added[1] + cpu - old_cpu];
        let without = format!("without apps {old_memory:.1} MB, {old_cpu:.2} %");
        table.note(&format!("sleeping apps: {name}"), &format!("{memory:.1} MB, {cpu:.2} %"), &without);
    }
    table.bound("500 sleeping apps, more MB PSS", added[0], 20.0);
    table.bound("500 sleeping apps, more % of a core", added[1], 0.2);
    Ok(())
}
