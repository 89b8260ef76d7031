//! A bootstrapped cluster: apps are created, routed, scaled, deployed, rolled back, read and deleted through the API.

use anyhow::Context as _;
use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Node, Platform, block_on, busybox, server, under_load};
use flynn_types::controller::{App, Job, JobState, Release};
use http::{Method, StatusCode};
use serde_json::{Value, json};

/// Deploys a release under load, without a failed request.
fn deploy(platform: &Platform, app: &App, release: &Release) {
    let (status, load) = under_load(platform, &app.name, || {
        let begun = platform.begin_deploy(app, release).unwrap();
        platform.wait_deployed(&begun, CHANGE_TIMEOUT * 2).unwrap()
    });
    assert_eq!(status, "complete");
    assert!(load.answered > 10 && load.failed.is_empty(), "{load:?}");
}

/// An app with a release, by the requests of `docs/local-cluster.md`.
fn create_with_curl(platform: &Platform) -> anyhow::Result<(App, Release)> {
    let app: App = serde_json::from_value(platform.curl("POST", "/apps", &json!({"name": "shop"}))?)?;
    let artifact = platform.curl("POST", "/artifacts", &serde_json::to_value(busybox())?)?;
    let processes = json!({"web": Platform::web(&app, &server("one"))});
    let release = json!({"app_id": app.id, "artifacts": [artifact["id"]], "processes": processes});
    let release: Release = serde_json::from_value(platform.curl("POST", "/releases", &release)?)?;
    platform.curl("PUT", "/apps/shop/release", &json!({"id": release.id}))?;
    Ok((app, release))
}

/// A shell whose window changes, in which something is interrupted, and that ends as it is told to.
fn work_in_a_terminal(platform: &Platform, app: &App, release: &Release) -> anyhow::Result<()> {
    let mut terminal = platform.run_in_terminal("shop", release, &["/bin/sh"], (24, 80))?;
    // What is typed is shown, too: no answer is part of its question.
    terminal.press("tty; stty size\r")?;
    terminal.wait_for("/dev/pts/0\r\n24 80\r\n")?;
    terminal.resize(50, 132)?;
    terminal.press("stty size; touch /data/file && echo $((40 + 2))\r")?;
    terminal.wait_for("50 132\r\n42\r\n")?;
    let one_off = |job: &Job| job.kind.is_empty();
    wait_until(CHANGE_TIMEOUT, "the controller knows the job", || {
        let jobs = platform.jobs(app).map_err(|err| format!("{err:#}"))?;
        let up = jobs.iter().any(|job| one_off(job) && job.state == Some(JobState::Up));
        if up { Ok(()) } else { Err(format!("{jobs:?}")) }
    })?;
    // A shell that has no signals to take care of: the interactive one could lose them while it starts a program.
    terminal.press("sh -c 'echo be$((0))gun; exec sleep 1000'\r")?;
    terminal.wait_for("be0gun")?;
    terminal.press("\x03")?;
    terminal.press("echo status $?\r")?;
    terminal.wait_for("status 130\r\n")?;
    terminal.press("exit 7\r")?;
    assert_eq!(terminal.wait_exit()?, 7);
    wait_until(CHANGE_TIMEOUT, "the controller knows the job's end", || {
        let jobs = platform.jobs(app).map_err(|err| format!("{err:#}"))?;
        let ended = jobs.iter().find(|job| one_off(job) && job.exit_status == Some(7));
        ended.map(drop).ok_or_else(|| format!("{jobs:?}"))
    })
}

/// Whoever has the controller's key, or reaches a host's API, can do anything: a job of an app finds the controller, and
/// neither of them. The same program as a job of the platform gets both.
fn ask_for_power_over_the_cluster(platform: &Platform, release: &Release) -> anyhow::Result<()> {
    let host = platform.cluster.host(0).ip();
    let script = format!(
        "ask() {{ timeout 10 wget -q -O - $1 | grep -c $2; }}
        echo found $(ask $DISCOVERD/services/controller/instances addr) \
            key $(ask $DISCOVERD/services/controller/instances AUTH_KEY) \
            host $(ask http://{host}:1113/host/jobs metadata)."
    );
    for (app, told) in [("shop", "found 1 key 0 host 0."), ("status", "found 1 key 1 host 1.")] {
        let mut job = platform.run_in_terminal(app, release, &["/bin/sh", "-c", &script], (24, 80))?;
        job.wait_for(told).context(app)?;
        assert_eq!(job.wait_exit()?, 0);
    }
    Ok(())
}

#[test]
fn one_node_is_bootstrapped_and_runs_an_app_from_its_first_release_to_its_end() {
    let platform = Platform::up(ClusterOptions::default()).unwrap();
    let node = Node::of(platform.cluster.host(0));

    // Once more: nothing is left to do, and nothing is done.
    let jobs = || block_on(node.api().jobs(true)).unwrap().into_keys().collect::<Vec<_>>();
    let before = jobs();
    let printed = platform.bootstrap().unwrap();
    assert!(printed.contains("flynn cluster add -p "), "{printed}");
    assert_eq!(jobs(), before, "a second bootstrap starts nothing");
    let line = node.host.output(["flynn-host", "cli-add-command"]).unwrap();
    assert!(printed.contains(line.trim()), "{line} is not in {printed}");

    let (kept, held) = (platform.settled_belongings().unwrap(), node.baseline().unwrap());
    let (app, one) = create_with_curl(&platform).unwrap();
    platform.scale(&app, &one, "web", 1).unwrap();
    platform.wait_answer("shop", "one", CHANGE_TIMEOUT).unwrap();
    platform.scale(&app, &one, "web", 3).unwrap();
    assert_eq!(platform.up_jobs(&app, &one).unwrap(), 3);

    let two = platform.release(&app, &server("two")).unwrap();
    deploy(&platform, &app, &two);
    platform.wait_answer("shop", "two", CHANGE_TIMEOUT).unwrap();
    let up = |release| platform.up_jobs(&app, release).unwrap();
    assert_eq!((up(&one), up(&two)), (0, 3));

    // Back.
    deploy(&platform, &app, &one);
    platform.wait_answer("shop", "one", CHANGE_TIMEOUT).unwrap();

    let log = platform.api(Method::GET, &format!("/apps/{}/log?lines=100", app.id), None).unwrap();
    assert_eq!(log.status, StatusCode::OK);
    assert!(log.text().contains("serving one") && log.text().contains("serving two"), "{}", log.text());

    work_in_a_terminal(&platform, &app, &one).unwrap();
    ask_for_power_over_the_cluster(&platform, &one).unwrap();

    // As a push by git leaves them.
    for file in [format!("/repos/{}.tar", app.id), format!("/{}-cache.tgz", app.id)] {
        platform.files(&["--upload-file", "/etc/hostname"], &file).unwrap();
    }
    let more = platform.belongings().unwrap().len() - kept.len();
    assert!(more >= 2 + 1 + 1 + 1 + 2 * 3, "two files, app, route, formation, three jobs as both know them: {more}");
    assert!(platform.buffered_log(&app).unwrap().contains("serving one"));
    platform.call(Method::DELETE, &format!("/apps/{}", app.id), Value::Null).unwrap();
    platform.wait_nothing_more(&kept).unwrap();
    node.wait_no_leaks(&held).unwrap();
    assert_eq!(platform.get("shop", "/").unwrap().status, StatusCode::NOT_FOUND);
    assert_eq!(platform.buffered_log(&app).unwrap(), "");
}
