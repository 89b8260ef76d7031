//! The dashboard in a real browser, a week's chart and a search in a million lines, among 500 apps.

use std::collections::BTreeMap;
use std::time::{Instant, SystemTime};

use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Platform, User};
use flynn_test_support::checkout;
use flynn_types::controller::App;
use flynn_types::metrics::{Kind, Sample, SeriesKey, SeriesSet};
use http::Method;
use serde_json::{Value, json};

use crate::site::Site;
use crate::table::{Series, Table};

const APPS: usize = 500;
const JOBS_PER_APP: usize = 4;
const SCRIPT: &str = "dashboard/e2e/measure";
const WEEK: i64 = 7 * 86_400;

/// Writes in bursts, because a host drops the output of a job that stays far ahead of it.
const CHATTY: &str = r#"for page in $(seq 100); do
  seq 10000 | sed "s|.*|level=info method=GET path=/orders/$page/& status=200 duration=12ms agent=curl/8.14.1 cache=miss|"; sleep 0.2
done; echo the-last-line; sleep 100000"#;

/// The scheduler finds the recorded jobs on no host, and would mark them as down. Its attempts are the load of a busy cluster.
const KEEP_RECORDED_JOBS: &str = "CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN OLD; END';
CREATE TRIGGER keep BEFORE UPDATE ON job_cache FOR EACH ROW WHEN (OLD.job_id::text LIKE '00000000-%') EXECUTE FUNCTION keep();";

/// The name of each measurement of the script, its row, the quantile to show, and the goal.
const BROWSER_ROWS: [(&str, &str, f64, f64); 6] = [
    ("first_load_bytes", "first load of the dashboard, compressed bytes", 1.0, 250_000.0),
    ("navigation_ms", "moving between pages with 500 apps and 2,000 recorded jobs, median, ms", 0.5, 100.0),
    ("navigation_ms", "the same, 95th percentile, ms", 0.95, 100.0),
    ("log_scroll_frame_ms", "a frame while scrolling 100,000 log lines, 95th percentile, ms", 0.95, 50.0),
    ("log_typing_ms", "a key typed above 100,000 log lines, 95th percentile, ms", 0.95, 50.0),
    ("variables_typing_ms", "a key typed among 500 variables, 95th percentile, ms", 0.95, 50.0),
];

pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let platform = Platform::up(ClusterOptions::default())?;
    let user = User::at(&platform)?;
    let site = Site::new(&platform, &user, "settings")?;
    site.run("flynn env set $(seq -f VARIABLE_%g=value 500)")?;
    let chatty = platform.create_app("chatty")?;
    give_history(&platform, &chatty)?;

    let release =
        platform.release_of(&chatty, &crate::fixture::busybox()?, json!({ "args": ["/bin/sh", "-c", CHATTY] }))?;
    platform.set_release(&chatty, &release)?;
    platform.scale(&chatty, &release, "web", 1)?;
    site.run("until flynn -a chatty log -n 1 --since 1h | grep the-last-line; do sleep 1; done")?;
    site.run("test $(flynn -a chatty log -r --grep level=info | wc -l) = 1000000")?;
    site.run(&format!("flynn -a controller pg psql -- -v ON_ERROR_STOP=1 <<'END'\n{KEEP_RECORDED_JOBS}\nEND"))?;
    record_apps(&platform)?;

    for (what, command, goal) in [
        ("a week's chart of one app, with the client, ms", "metrics --since 7d -n 300 --json", 200.0),
        ("a text in a million log lines, with the client, ms", "log --grep /orders/1/7777", 2000.0),
        ("a regular expression in a million log lines, ms", "log --regex --grep 'status=5[0-9]+'", 2000.0),
    ] {
        let mut times = Series::default();
        for _ in 0..rounds {
            let started_at = Instant::now();
            site.run(&format!("flynn -a chatty {command}"))?;
            times.push_ms(started_at.elapsed());
        }
        table.bound(what, times.median(), goal);
    }

    measure_browser(&user, &platform.cluster.host(0).output(["flynn-host", "admin-link"])?, table)?;
    let jobs = platform.call(Method::GET, "/active-jobs", Value::Null)?.as_array().map_or(0, Vec::len);
    anyhow::ensure!(jobs >= APPS * JOBS_PER_APP, "only {jobs} jobs were left at the end");
    platform.cluster.down()
}

fn measure_browser(user: &User<'_>, link: &str, table: &mut Table) -> anyhow::Result<()> {
    let output = user.browser_script(&checkout::path(SCRIPT).to_string_lossy(), link)?.output()?;
    anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let samples: BTreeMap<String, Vec<f64>> = serde_json::from_slice(&output.stdout)?;
    for (name, what, quantile, goal) in BROWSER_ROWS {
        let mut series = Series::default();
        samples[name].iter().for_each(|sample| series.push(*sample));
        table.bound(what, series.quantile(quantile), goal);
    }
    Ok(())
}

/// The jobs exist only in the controller's records. Real ones would take the browser's cores.
fn record_apps(platform: &Platform) -> anyhow::Result<()> {
    for number in 0..APPS {
        let app = platform.create_app(&format!("app-{number}"))?;
        let release = platform.release(&app, "true")?;
        platform.set_release(&app, &release)?;

        for job in 0..JOBS_PER_APP {
            let uuid = format!("00000000-0000-4000-8000-{number:06}{job:06}");
            let record = json!({ "uuid": uuid, "app": app.id, "release": release.id, "type": "web", "state": "up" });
            platform.call(Method::PUT, &format!("/apps/{}/jobs/{uuid}", app.id), record)?;
        }
    }
    Ok(())
}

/// Leaves a journal with a week of made-up minutes, and waits until the next daemon has archived it.
fn give_history(platform: &Platform, app: &App) -> anyhow::Result<()> {
    let start = i64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_secs())? / 3600 * 3600 - WEEK;
    let mut series = SeriesSet::default();
    for (kind, name, columns) in [(Kind::Traffic, "", 18), (Kind::Process, "web", 4), (Kind::Process, "worker", 4)] {
        let key = SeriesKey { app: app.id.clone(), kind, name: name.to_owned() };
        for time in (start..start + WEEK).step_by(60) {
            let sample = Sample::of((0..columns).map(|column| (column, time.unsigned_abs() % (9973 + column as u64))));
            series.add(&key, [(&time, &sample)], 60);
        }
    }

    let host = platform.cluster.host(0);
    let dir = host.dir().join("state/metrics/journal");
    let journal = dir.join(start.to_string());
    host.stop_daemon()?;
    std::fs::create_dir_all(dir)?;
    std::fs::write(&journal, serde_json::to_vec(&series)?)?;
    host.start_daemon()?;
    wait_until(CHANGE_TIMEOUT * 2, "the week is archived", || if journal.exists() { Err(()) } else { Ok(()) })?;
    Ok(())
}
